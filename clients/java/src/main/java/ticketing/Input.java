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

    /** Matches a line that may or may not be a token: {@code #k3J9x}, {@code token # text}, or a code block's fence. */
    private static final Pattern AMBIGUOUS = Pattern.compile("^#|^```|[ \t]#");

    private Input() {}

    /**
     * Returns the first token in the contents of a token file. One bad line refuses the file, even after that token.
     */
    static byte[] firstToken(byte[] file) {
        String text = text(file);
        if (text == null) {
            throw new IllegalArgumentException("the file is not UTF-8, or UTF-16 with a byte order mark: save it as UTF-8");
        }
        // This matches any ASCII control character except a tab and a newline.
        if (has(text, "\\p{Cntrl}&&[^\t\n]")) {
            throw new IllegalArgumentException("the file has a control character: save it as UTF-8, without colour codes");
        }
        String first = "";
        String[] lines = text.split("\n");
        for (int index = 0; index < lines.length; index++) {
            String line = strip(lines[index], BLANKS);
            if (isComment(line)) continue;
            String token = clean(line);
            boolean isQuoted = !token.equals(line);
            if (!isQuoted && AMBIGUOUS.matcher(line).find()) {
                throw new IllegalArgumentException("line " + (index + 1) + " may be a token or not: put a comment on its own"
                        + " line with a space after #, put a token in quotes, and remove the fence of a code block");
            }
            if (first.isEmpty()) first = token;
        }
        if (first.isEmpty()) throw new IllegalArgumentException("the file has no token: comments and blank lines do not count");
        return first.getBytes(StandardCharsets.UTF_8);
    }

    /** Returns the token in the value of an environment variable, without surrounding blanks and quotes. */
    static byte[] token(String value) {
        String token = clean(value);
        // A value of only spaces or quotes stays as it is. Cleaning it would turn a mistake into "no token".
        return (token.isEmpty() ? value : token).getBytes(StandardCharsets.UTF_8);
    }

    /** Splits a list at commas, semicolons and blanks. No entry is empty. */
    static String[] list(String value) {
        return Arrays.stream(value.split("[,;" + BLANKS + "]"))
                .map(entry -> strip(entry, String.join("", QUOTES)))
                .filter(entry -> !entry.isEmpty())
                .toArray(String[]::new);
    }

    /** Parses a boolean setting. */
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

    /**
     * Returns whether a line is a comment. It must start with a marker, and either contain whitespace ({@code # text})
     * or have no letter or digit ({@code #####}). A marker alone is not enough, because a secret such as {@code ;k3J9x}
     * may begin with one.
     */
    private static boolean isComment(String line) {
        boolean isMarked = line.startsWith("#") || line.startsWith(";") || line.startsWith("//");
        return isMarked && (has(line, "\\p{IsWhite_Space}") || !has(line, "\\p{IsAlphabetic}\\p{N}"));
    }

    /**
     * Decodes UTF-8, or UTF-16 if there is a byte order mark, and converts all line endings to \n. Returns null if the
     * bytes are not valid text.
     */
    private static String text(byte[] file) {
        int mark = file.length < 2 ? 0 : ByteBuffer.wrap(file).getChar();
        Charset encoding = mark == 0xfeff || mark == 0xfffe ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8;
        try {
            String text = encoding.newDecoder().decode(ByteBuffer.wrap(file)).toString();
            return text.replaceFirst("^" + BYTE_ORDER_MARK + "+", "").replaceAll("\r\r\n|\r\n?", "\n");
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

    /** Removes these characters from both ends. {@code characters} is the inside of a regex character class. */
    private static String strip(String text, String characters) {
        return text.replaceAll("^[" + characters + "]+|[" + characters + "]+\\z", "");
    }

    /** Returns whether the text contains any of these characters, which are given as for {@link #strip}. */
    private static boolean has(String text, String characters) {
        return Pattern.compile("[" + characters + "]").matcher(text).find();
    }
}
