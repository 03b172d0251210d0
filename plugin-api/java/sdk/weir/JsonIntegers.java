package weir;

/** Converts JSON numbers to integers without BigDecimal, which would double the size of a small component. */
final class JsonIntegers {
    /** Exceeds the length of any string, so a larger exponent gives the same result. */
    private static final long MAX_EXPONENT = 1L << 40;

    private JsonIntegers() {
    }

    /** Returns the value of a well-formed number, or throws if it is not whole or does not fit. */
    static long exact(String number) {
        int mark = Math.max(number.indexOf('e'), number.indexOf('E'));
        int end = mark < 0 ? number.length() : mark;
        int point = number.indexOf('.');
        boolean isNegative = number.charAt(0) == '-';
        int start = isNegative ? 1 : 0;
        long wholeDigits = (point < 0 ? end : point) - start + (mark < 0 ? 0 : exponent(number, mark + 1));

        // The value is accumulated below zero, where the range of a long is larger.
        long value = 0;
        for (int i = start; i < end; i++) {
            if (i == point) {
                continue;
            }
            int digit = number.charAt(i) - '0';
            if (wholeDigits-- > 0) {
                value = append(value, digit, number);
            } else if (digit != 0) {
                throw notAnInteger(number);
            }
        }
        for (; wholeDigits > 0 && value != 0; wholeDigits--) {
            value = append(value, 0, number);
        }
        if (!isNegative && value == Long.MIN_VALUE) {
            throw notAnInteger(number);
        }
        return isNegative ? value : -value;
    }

    private static long exponent(String number, int start) {
        long magnitude = 0;
        for (int i = start; i < number.length(); i++) {
            if (number.charAt(i) >= '0') {
                magnitude = Math.min(MAX_EXPONENT, magnitude * 10 + number.charAt(i) - '0');
            }
        }
        return number.charAt(start) == '-' ? -magnitude : magnitude;
    }

    private static long append(long value, int digit, String number) {
        if (value < Long.MIN_VALUE / 10 || value * 10 < Long.MIN_VALUE + digit) {
            throw notAnInteger(number);
        }
        return value * 10 - digit;
    }

    private static JsonException notAnInteger(String number) {
        return new JsonException(number + " is not a 64-bit integer");
    }
}
