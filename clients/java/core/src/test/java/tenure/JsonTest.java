package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.util.List;
import org.junit.jupiter.api.Test;

class JsonTest {
    private static final String WHOLE = "{ \"t\": 18446744073709551615, \"s\": \"a\\\"\\u00fc\\n\","
            + " \"o\": {\"l\": [\"x\", true]}, \"f\": -1.5e3, \"n\": null }";

    @Test
    void tokensKeep64BitsAndOtherNumbersAreNull() {
        Json json = Json.parse(WHOLE);
        assertEquals("18446744073709551615", Long.toUnsignedString(json.number("t")));
        assertEquals("a\"ü\n", json.text("s"));
        assertEquals(List.of("x", true), json.object("o").list("l"));
        for (String name : List.of("f", "n", "s", "missing")) {
            assertNull(json.number(name));
        }
    }

    @Test
    void malformedInputIsInvalid() {
        for (int length = 0; length < WHOLE.length(); length++) {
            assertSame(Json.INVALID, Json.parse(WHOLE.substring(0, length)));
        }
        for (String text : List.of("[]", "{}{}", "{\"a\":\"\\x\"}", "{\"a\":}", "{\"a\":" + "[".repeat(60_000))) {
            assertSame(Json.INVALID, Json.parse(text));
        }
    }
}
