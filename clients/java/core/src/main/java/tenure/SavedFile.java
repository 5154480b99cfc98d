package tenure;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;

/** Files as editors and PowerShell save them. No message quotes their content. */
final class SavedFile {
    private static final int LONGEST = 4 << 20;

    private SavedFile() {}

    static byte[] bytes(Path file, String what) {
        try (var in = Files.newInputStream(file)) {
            return in.readNBytes(LONGEST);
        } catch (NoSuchFileException e) {
            throw unusable(file, what, "there is no such file. Check its path");
        } catch (AccessDeniedException e) {
            throw unusable(file, what, "this user may not read it. Change its owner or mode");
        } catch (IOException e) {
            throw unusable(file, what, e.getMessage() + ". Name a file that can be read");
        }
    }

    static String text(byte[] bytes) {
        int mark = bytes.length < 2 ? 0 : (bytes[0] & 0xff) << 8 | bytes[1] & 0xff;
        boolean wide = mark == 0xfffe || mark == 0xfeff;
        return new String(bytes, wide ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8).replace("\ufeff", "");
    }

    /** Reads the file as the port does. */
    static String token(Path file) {
        List<String> lines = text(bytes(file, "token file"))
                .lines()
                .map(String::strip)
                .filter(it -> !it.isEmpty())
                .toList();
        // A token that stands alone may begin as a comment does.
        if (lines.size() > 1) {
            lines = lines.stream().filter(it -> !it.startsWith("#")).toList();
        }
        if (lines.size() != 1 || !isToken(lines.get(0))) {
            throw unusable(file, "token file", "a token is one word in ASCII. Copy the port's --http-token-file");
        }
        return lines.get(0);
    }

    static boolean isToken(String word) {
        return !word.isEmpty() && word.chars().allMatch(it -> it > ' ' && it < 127);
    }

    static TenureException unusable(Path file, String what, String why) {
        return TenureException.lasting("settings", "cannot use the " + what + " " + file + ": " + why);
    }
}
