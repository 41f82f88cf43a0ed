package ticketing;

import java.nio.charset.StandardCharsets;
import java.util.OptionalInt;

/**
 * The attributes of one request or reply: optional named values that precede its frame, such as a run's due time or a
 * grant's slot. They are kept as they are sent, with {@code +name value\n} for each. A flag has no value.
 */
record Attributes(String frames) {
    /** The protocol's limit for all attributes of one frame. */
    static final int BYTES_MAX = 1024;

    /** The last second of the year 9999. No number in an attribute is larger. */
    static final long TIME_MAX = 253_402_300_799L;

    static final Attributes NONE = new Attributes("");

    /** A flag with no effect of its own. A reply has attributes only if its request had one. */
    static final Attributes DETAILS = NONE.with("details");

    /** Makes the begin of a run only ask whether the run has a record. */
    static final Attributes PEEK = NONE.with("peek");

    /** Returns a copy with one more attribute. {@code body} is a flag, or a name, a space and a value. */
    Attributes with(String body) {
        return new Attributes(frames + "+" + body + "\n");
    }

    /** Returns a copy with one more attribute, or these attributes if {@code value} is null. */
    Attributes with(String name, Object value) {
        return value == null ? this : with(name + " " + value);
    }

    byte[] bytes() {
        return frames.getBytes(StandardCharsets.UTF_8);
    }

    /** Returns an attribute's value, an empty string for a flag, or null if the attribute is missing. */
    String get(String name) {
        for (String frame : frames.split("\n")) {
            String[] words = frame.split(" ", 2);
            if (words[0].equals("+" + name)) return words.length == 2 ? words[1] : "";
        }
        return null;
    }

    /** Returns an attribute as a number, or null if it is missing or is not a number from 0 to {@code max}. */
    Long number(String name, long max) {
        String value = get(name);
        return value != null && value.matches("\\d{1,18}") && Long.parseLong(value) <= max ? Long.valueOf(value) : null;
    }

    OptionalInt integer(String name) {
        Long number = number(name, Integer.MAX_VALUE);
        return number == null ? OptionalInt.empty() : OptionalInt.of(number.intValue());
    }

    /** Returns the outcome of a recorded run. A missing or unknown one counts as failed. */
    RunOutcome outcome() {
        String outcome = get("outcome");
        return "ok".equals(outcome) ? RunOutcome.OK : "started".equals(outcome) ? RunOutcome.STARTED : RunOutcome.FAILED;
    }

    /**
     * Returns the error for a refusal whose {@code cause} attribute explains it, or null without that attribute. Such a
     * refusal is definitive, even if this client does not know the cause.
     */
    UnsupportedException refusal() {
        return get("cause") == null ? null : new UnsupportedException(get("cause"), get("message"));
    }
}
