package tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;

/** How this process identifies itself to a port. */
final class ThisProcess {
    static final long PID = ProcessHandle.current().pid();
    /** Its start time, which tells it from earlier processes with this pid; null where there is no {@code /proc}. */
    static final String STARTED = started();
    /** Its machine and pid namespace; null where there is no {@code /proc}. */
    static final String HOST = host();

    private ThisProcess() {}

    static String id() {
        String host = proc("sys/kernel/hostname");
        if (host == null) {
            try {
                host = InetAddress.getLocalHost().getHostName();
            } catch (IOException _) {
                host = "host";
            }
        }
        return host.strip().replaceAll("[^A-Za-z0-9._-]", "-") + "-" + PID;
    }

    private static String started() {
        String stat = proc("self/stat");
        // The second field is the program's name in brackets, and may hold blanks.
        String[] fields = stat == null
                ? new String[0]
                : stat.substring(stat.lastIndexOf(')') + 1).strip().split(" ");
        return fields.length > 19 ? fields[19] : null;
    }

    private static String host() {
        String boot = proc("sys/kernel/random/boot_id");
        try {
            return boot == null ? null : boot.strip() + "." + Files.readSymbolicLink(Path.of("/proc/self/ns/pid"));
        } catch (IOException _) {
            return null;
        }
    }

    private static String proc(String name) {
        try (var file = Files.newInputStream(Path.of("/proc", name))) {
            // In one read: some of these files return nothing at a later offset.
            byte[] bytes = new byte[4096];
            return new String(bytes, 0, Math.max(0, file.read(bytes)), StandardCharsets.ISO_8859_1);
        } catch (IOException _) {
            return null;
        }
    }
}
