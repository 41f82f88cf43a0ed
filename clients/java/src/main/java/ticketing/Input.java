package ticketing;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.regex.Pattern;

/**
 * Reads files and values as the command line does, so that settings which pass an operator's check work here too. The
 * rules are in docs/reference/INPUT.md. Bad input causes an {@link IllegalArgumentException} that quotes no secret.
 */
final class Input {
    private static final String BYTE_ORDER_MARK = "\ufeff";

    /** Whitespace, control characters, and the invisible characters that come with pasted text. */
    private static final String BLANKS = "\\p{IsWhite_Space}\\p{Cc}\u200b-\u200f\u2060" + BYTE_ORDER_MARK;

    /** Each is an opening and a closing quote. Word processors make the last two. */
    private static final List<String> QUOTES = List.of("\"\"", "''", "\u201c\u201d", "\u2018\u2019");

    /** The length in bytes from which a line that begins with # may be a generated token. */
    private static final int GENERATED_BYTES_MIN = 16;

    /** Hex or base64 of this length after a # is a token that was commented out. */
    private static final Pattern COMMENTED_OUT = Pattern.compile("#[A-Za-z0-9+/=_-]{32,}");

    private static final Pattern WORD = Pattern.compile("\\p{IsAlphabetic}\\p{IsLowercase}*|\\p{IsUppercase}*|\\p{N}*");

    private enum Line {
        COMMENT,
        /** A # and one word, such as {@code #TODO}. It is a token only if the file has no better candidate. */
        PROBABLY_COMMENT,
        TOKEN,
    }

    private Input() {}

    /** Returns the first token in the contents of a token file. */
    static byte[] firstToken(byte[] file) {
        List<byte[]> candidates = lines(file).stream().filter(line -> classify(line) != Line.COMMENT).toList();
        if (candidates.isEmpty()) {
            throw new IllegalArgumentException("the file has no token: comments and blank lines do not count"
                    + " (put a token that begins with # in quotes)");
        }
        // Unlike the server, this falls back on a word such as #Secret, because released clients accept it.
        byte[] line = candidates.stream().filter(each -> classify(each) == Line.TOKEN).findFirst().orElse(candidates.get(0));
        String text = decode(line, StandardCharsets.UTF_8);
        if (text == null) return line;
        // They would hide the # of a comment.
        if (text.contains("\u001b[")) throw new IllegalArgumentException("the file has terminal colour codes: remove them");
        return clean(text).getBytes(StandardCharsets.UTF_8);
    }

    /** Returns the token in a variable. */
    static byte[] token(String value) {
        String token = clean(value);
        // A value of only spaces or quotes stays as it is, so that it cannot pass for no token.
        return (token.isEmpty() ? value : token).getBytes(StandardCharsets.UTF_8);
    }

    /** Splits a list at commas, semicolons and blanks. No entry is empty. */
    static String[] list(String value) {
        return Arrays.stream(value.split("[,;" + BLANKS + "]"))
                .map(entry -> strip(entry, String.join("", QUOTES)))
                .filter(entry -> !entry.isEmpty())
                .toArray(String[]::new);
    }

    /** Returns whether a switch is on. */
    static boolean isOn(String value) {
        return switch (clean(value).toLowerCase(Locale.ROOT)) {
            case "true", "yes", "on", "1" -> true;
            case "false", "no", "off", "0" -> false;
            default -> throw new IllegalArgumentException("it must be true or false");
        };
    }

    /** Converts a text file to UTF-8 with plain line endings. Any other file, such as DER, is returned as it is. */
    static byte[] toUtf8(byte[] file) {
        String text = text(file);
        return text == null ? file : text.getBytes(StandardCharsets.UTF_8);
    }

    private static List<byte[]> lines(byte[] file) {
        String text = text(file);
        if (text != null) return text.lines().map(line -> line.getBytes(StandardCharsets.UTF_8)).toList();
        // It has random bytes, or a comment in an old encoding. Latin-1 keeps every byte as it is.
        String bytes = new String(file, StandardCharsets.ISO_8859_1);
        if (bytes.chars().filter(c -> c == 0).count() > file.length / 4) {
            throw new IllegalArgumentException("the file is UTF-32 or broken UTF-16: save it as UTF-8");
        }
        return Arrays.stream(bytes.split("\r?(\n|\\z)")).map(line -> line.getBytes(StandardCharsets.ISO_8859_1)).toList();
    }

    private static Line classify(byte[] bytes) {
        String text = decode(bytes, StandardCharsets.UTF_8);
        if (text == null) {
            text = new String(bytes, StandardCharsets.ISO_8859_1);
            // Text in an old encoding has no control characters, so these are random bytes.
            if (has(text, "\\p{Cntrl}&&[^\t]")) return Line.TOKEN;
        }
        String line = strip(text, BLANKS);
        // The second is the fence of a code block that was pasted from a chat.
        if (clean(line).isEmpty() || line.equals("```")) return Line.COMMENT;
        boolean isMarked = line.startsWith("#") || line.startsWith(";") || line.startsWith("//");
        if (isMarked && (has(line, "\\p{IsWhite_Space}") || !has(line, "\\p{IsAlphabetic}\\p{N}"))) return Line.COMMENT;
        if (!line.startsWith("#")) return Line.TOKEN;
        boolean isWords =
                Arrays.stream(line.split("[#!_.,:/=-]")).allMatch(word -> isShort(word) && WORD.matcher(word).matches());
        return isShort(line) || isWords || COMMENTED_OUT.matcher(line).matches() ? Line.PROBABLY_COMMENT : Line.TOKEN;
    }

    private static boolean isShort(String text) {
        return text.getBytes(StandardCharsets.UTF_8).length < GENERATED_BYTES_MIN;
    }

    /** Decodes UTF-8 or UTF-16, drops a byte order mark, and ends each line with \n. Returns null if it is neither. */
    private static String text(byte[] file) {
        String text = decode(file, StandardCharsets.UTF_8);
        for (Charset byteOrder : List.of(StandardCharsets.UTF_16LE, StandardCharsets.UTF_16BE)) {
            String wide = decode(file, byteOrder);
            // UTF-32 begins with the same mark, but has a zero after each character.
            if (wide == null || wide.indexOf(0) >= 0) continue;
            if (wide.startsWith(BYTE_ORDER_MARK) || wide.chars().allMatch(c -> c < 0x80)) text = wide;
        }
        return text == null ? null : text.replaceFirst("^" + BYTE_ORDER_MARK + "+", "").replaceAll("\r\r\n|\r\n?", "\n");
    }

    /** Returns null if the bytes are not in this encoding. */
    private static String decode(byte[] bytes, Charset encoding) {
        try {
            return encoding.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException malformed) {
            return null;
        }
    }

    /** Removes blanks, and one pair of quotes, from both ends. */
    private static String clean(String value) {
        String text = strip(value, BLANKS);
        int last = text.length() - 1;
        boolean isQuoted = last > 0 && QUOTES.contains(text.substring(0, 1) + text.charAt(last));
        return isQuoted ? strip(text.substring(1, last), BLANKS) : text;
    }

    /** {@code characters} is the inside of a regular expression's character class, here and below. */
    private static String strip(String text, String characters) {
        return text.replaceAll("^[" + characters + "]+|[" + characters + "]+\\z", "");
    }

    private static boolean has(String text, String characters) {
        return Pattern.compile("[" + characters + "]").matcher(text).find();
    }
}
