package tenure;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;

/** Reads text files in UTF-8 or UTF-16, with or without a BOM. No message quotes their content. */
final class TextFile {
    private static final int MAX_BYTES = 4 << 20;

    private TextFile() {}

    static byte[] bytes(Path file, String what) {
        try (var in = Files.newInputStream(file)) {
            return in.readNBytes(MAX_BYTES);
        } catch (NoSuchFileException _) {
            throw invalid(file, what, "there is no such file. Check its path");
        } catch (AccessDeniedException _) {
            throw invalid(file, what, "this user may not read it. Change its owner or mode");
        } catch (IOException e) {
            throw invalid(file, what, e.getMessage() + ". Name a file that can be read");
        }
    }

    static String text(byte[] bytes) {
        int bom = bytes.length < 2 ? 0 : (bytes[0] & 0xff) << 8 | bytes[1] & 0xff;
        boolean isUtf16 = bom == 0xfffe || bom == 0xfeff;
        return new String(bytes, isUtf16 ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8).replace("\ufeff", "");
    }

    /** The first of the tokens that a port would read from the file. */
    static String token(Path file) {
        List<String> lines = text(bytes(file, "token file"))
                .lines()
                .map(String::strip)
                .filter(each -> !each.isEmpty())
                .toList();
        // A token on the only line may start with #.
        if (lines.size() > 1) {
            lines = lines.stream().filter(each -> !each.startsWith("#")).toList();
        }
        if (lines.isEmpty() || !isToken(lines.getFirst())) {
            throw invalid(file, "token file", "a token is one word in ASCII. Copy the port's --http-token-file");
        }
        return lines.getFirst();
    }

    static boolean isToken(String word) {
        return !word.isEmpty() && word.chars().allMatch(each -> each > ' ' && each < 127);
    }

    static TenureException invalid(Path file, String what, String why) {
        return TenureException.permanent("settings", "cannot use the " + what + " " + file + ": " + why);
    }
}
