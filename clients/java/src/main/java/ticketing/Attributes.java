package ticketing;

import java.nio.charset.StandardCharsets;
import java.util.OptionalInt;

/** The attributes of one request or reply, as they are sent: {@code +name value\n} for each. */
record Attributes(String frames) {
    static final int BYTES_MAX = 1024;

    /** The last second of the year 9999. No number in an attribute is larger. */
    static final long TIME_MAX = 253_402_300_799L;

    static final Attributes NONE = new Attributes("");

    /** Asks for the attributes of the reply, as every other attribute does too. */
    static final Attributes DETAILS = NONE.with("details");

    /** Makes a begin only ask whether its run has a record. */
    static final Attributes PEEK = NONE.with("peek");

    /** Adds a flag, or a name and its value. */
    Attributes with(String body) {
        return new Attributes(frames + "+" + body + "\n");
    }

    /** Adds nothing if the value is null. */
    Attributes with(String name, Object value) {
        return value == null ? this : with(name + " " + value);
    }

    byte[] bytes() {
        return frames.getBytes(StandardCharsets.UTF_8);
    }

    /** Returns null if it is missing. */
    String get(String name) {
        for (String frame : frames.split("\n")) {
            String[] words = frame.split(" ", 2);
            if (words[0].equals("+" + name)) return words.length == 2 ? words[1] : "";
        }
        return null;
    }

    /** Returns null if it is missing, or not a number up to {@code max}. */
    Long number(String name, long max) {
        String value = get(name);
        return value != null && value.matches("\\d{1,18}") && Long.parseLong(value) <= max ? Long.valueOf(value) : null;
    }

    OptionalInt integer(String name) {
        Long number = number(name, Integer.MAX_VALUE);
        return number == null ? OptionalInt.empty() : OptionalInt.of(number.intValue());
    }

    RunOutcome outcome() {
        String outcome = get("outcome");
        return "ok".equals(outcome) ? RunOutcome.OK : "started".equals(outcome) ? RunOutcome.STARTED : RunOutcome.FAILED;
    }

    /** Returns the failure for a {@code b} that names its cause, known or not. Otherwise it returns null. */
    UnsupportedException refusal() {
        return get("cause") == null ? null : new UnsupportedException(get("cause"), get("message"));
    }
}
