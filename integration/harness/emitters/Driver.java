import amberio.AmberioTrace;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Drives the Java emitter; see ../test_emitters.py. */
final class Driver {
    public static void main(String[] arguments) throws Exception {
        try (AmberioTrace trace = new AmberioTrace(Path.of(arguments[0]), arguments[1])) {
            attempt(trace, "Reserved", Map.of("seq", 0));
            List<Thread> threads = new ArrayList<>();
            for (String last : List.of(arguments).subList(3, arguments.length)) {
                String lane = String.valueOf(threads.size());
                threads.add(new Thread(() -> tick(trace, lane, last.split(":"), Long.parseLong(arguments[2]))));
            }
            threads.forEach(Thread::start);
            for (Thread thread : threads) {
                thread.join();
            }
            System.out.println("waiting");
            System.in.read();
            Thread.currentThread().interrupt(); // must not close the file
            attempt(trace, "Last", Map.of());
        }
    }

    private static void tick(AmberioTrace trace, String lane, String[] last, long ticks) {
        String text = "\"\\\n\0\037\u00e9\ud83d\ude00";
        var sample = new HashMap<>(Map.of("text", text, "yes", true, "list", List.of(-1, Long.MAX_VALUE)));
        sample.put("none", null);
        long done = Long.parseLong(last[0]);
        String cause = last[1];
        for (long count = done + 1; count <= done + ticks; count++) {
            cause = attempt(trace, "Tick", Map.of("lane", lane, "count", count, "sample", sample), cause);
            if (cause == null) {
                return;
            }
            System.out.println(cause);
        }
    }

    private static String attempt(AmberioTrace trace, String event, Map<String, ?> fields, String... causes) {
        try {
            return trace.emit(event, fields, causes);
        } catch (IOException | IllegalArgumentException error) {
            return null;
        }
    }
}
