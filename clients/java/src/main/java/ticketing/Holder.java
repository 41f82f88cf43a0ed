package ticketing;

/**
 * One grant of a key, as others see it.
 *
 * @param token its fencing token, an unsigned number
 * @param label empty if the holder gave none
 */
public record Holder(long token, String label) {}
