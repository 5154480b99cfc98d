package tenure;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** A JSON object. A field that is missing or of another type reads as empty, so newer ports can extend it. */
final class Json {
    /** The result for text that is not a JSON object. */
    static final Json INVALID = new Json(Map.of());

    private final Map<?, ?> fields;

    Json(Map<?, ?> fields) {
        this.fields = fields;
    }

    static Json parse(String text) {
        try {
            var parser = new Parser(text);
            return parser.value(0) instanceof Map<?, ?> fields && parser.isAtEnd() ? new Json(fields) : INVALID;
        } catch (IllegalArgumentException | IndexOutOfBoundsException _) {
            return INVALID;
        }
    }

    String text(String name) {
        return fields.get(name) instanceof String text ? text : "";
    }

    /** An unsigned integer of up to 64 bits; else null. */
    Long number(String name) {
        return fields.get(name) instanceof Long number ? number : null;
    }

    boolean flag(String name) {
        return Boolean.TRUE.equals(fields.get(name));
    }

    List<?> list(String name) {
        return fields.get(name) instanceof List<?> list ? list : List.of();
    }

    Json object(String name) {
        return fields.get(name) instanceof Map<?, ?> inner ? new Json(inner) : INVALID;
    }

    private static final class Parser {
        private static final int MAX_DEPTH = 64;

        private final String text;
        private int at;

        Parser(String text) {
            this.text = text;
        }

        boolean isAtEnd() {
            while (at < text.length() && text.charAt(at) <= ' ') {
                at++;
            }
            return at == text.length();
        }

        private boolean take(String word) {
            boolean found = !isAtEnd() && text.startsWith(word, at);
            at += found ? word.length() : 0;
            return found;
        }

        private static void require(boolean condition) {
            if (!condition) {
                throw new IllegalArgumentException("not JSON");
            }
        }

        Object value(int depth) {
            require(depth < MAX_DEPTH);
            if (take("{")) {
                var fields = new HashMap<String, Object>();
                items("}", () -> {
                    require(take("\""));
                    String name = string();
                    require(take(":"));
                    fields.put(name, value(depth + 1));
                });
                return fields;
            }
            if (take("[")) {
                var list = new ArrayList<Object>();
                items("]", () -> list.add(value(depth + 1)));
                return list;
            }
            if (take("\"")) {
                return string();
            }
            if (take("true")) {
                return true;
            }
            if (take("false")) {
                return false;
            }
            return take("null") ? null : number();
        }

        private void items(String end, Runnable item) {
            if (!take(end)) {
                do {
                    item.run();
                } while (take(","));
                require(take(end));
            }
        }

        private Object number() {
            int from = at;
            while ("+-.eE0123456789".indexOf(text.charAt(at)) >= 0) {
                at++;
            }
            String digits = text.substring(from, at);
            try {
                return Long.parseUnsignedLong(digits);
            } catch (NumberFormatException _) {
                return Double.parseDouble(digits);
            }
        }

        private String string() {
            var read = new StringBuilder();
            for (char next = text.charAt(at++); next != '"'; next = text.charAt(at++)) {
                if (next != '\\') {
                    read.append(next);
                } else if (text.charAt(at) == 'u') {
                    read.append((char) Integer.parseInt(text, at + 1, at + 5, 16));
                    at += 5;
                } else {
                    read.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
                }
            }
            return read.toString();
        }
    }
}
