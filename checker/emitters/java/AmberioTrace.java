package amberio;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;

import java.io.Closeable;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Writes the causally linked events of one incarnation of a node for {@code checker verify}. Threads may share it.
 * Copy this file into your project (MIT licence). The format is in Amberio's docs/verify/traces.md#add-an-emitter.
 *
 * <p>An event is in the file when {@link #emit} returns, so it survives kill -9. It is not synced to the disk.
 */
public final class AmberioTrace implements Closeable {
    private final String node;
    private final int incarnation;
    private final FileOutputStream file; // not a channel, which the interrupt of any writing thread would close
    private long seq;
    private boolean writable = true;

    /** Begins the node's next incarnation with a Start event. */
    public AmberioTrace(Path directory, String node) throws IOException {
        if (!node.matches("[A-Za-z0-9_-]+")) {
            throw new IllegalArgumentException("the node is called " + quoted(node) + "; use letters, digits, _ and -");
        }
        Files.createDirectories(directory);
        int next = 1;
        while (Files.exists(directory.resolve(node + "." + next + ".ndjson"))) {
            next++;
        }
        this.node = node;
        incarnation = next;
        // The file gets its name once it has a whole line. Unlike a rename, a link never replaces another trace.
        Path draft = directory.resolve(node + "." + next + "." + ProcessHandle.current().pid() + ".tmp");
        file = new FileOutputStream(draft.toFile());
        try {
            emit("Start", Map.of("format", 1));
            Files.createLink(directory.resolve(node + "." + next + ".ndjson"), draft);
        } catch (IOException error) {
            file.close();
            throw error;
        } finally {
            Files.delete(draft);
        }
    }

    /**
     * Writes an event that the events with the ids in {@code causes} have led to, and returns its own id.
     *
     * @param fields null, booleans, finite numbers, strings, enums, and collections and maps of these
     * @throws IllegalArgumentException if a field has a reserved name or another type; nothing is written
     * @throws IOException if the write fails, and from then on: a trace must not have a gap
     */
    public synchronized String emit(String event, Map<String, ?> fields, String... causes) throws IOException {
        if (!writable) {
            throw new IOException("the trace is closed, or an earlier write has failed");
        }
        Map<String, Object> all = new LinkedHashMap<>();
        all.put("node", node);
        all.put("incarnation", incarnation);
        all.put("seq", seq + 1);
        all.put("time_ms", System.currentTimeMillis());
        all.put("event", event);
        all.put("cause", List.of(causes));
        fields.forEach((name, value) -> {
            if (all.put(name, value) != null) {
                throw new IllegalArgumentException("the field name " + quoted(name) + " is reserved; choose another");
            }
        });
        byte[] line = (json(all) + "\n").getBytes(UTF_8);
        writable = false; // stays so if the write fails: only the last line may be torn
        file.write(line);
        seq++;
        writable = true;
        return node + "." + incarnation + "." + seq;
    }

    /** Ends the trace with a Stop event, unless it has failed or ended already. */
    @Override
    public synchronized void close() throws IOException {
        try (file) {
            if (writable) {
                emit("Stop", Map.of());
            }
            writable = false;
        }
    }

    private static String json(Object value) {
        boolean finite = value instanceof Number && Double.isFinite(((Number) value).doubleValue());
        if (value == null || value instanceof Boolean || finite) {
            return String.valueOf(value);
        }
        if (value instanceof CharSequence || value instanceof Enum) {
            return quoted(value.toString());
        }
        if (value instanceof Collection) {
            return ((Collection<?>) value).stream().map(AmberioTrace::json).collect(joining(",", "[", "]"));
        }
        if (value instanceof Map) {
            return ((Map<?, ?>) value).entrySet().stream()
                    .map(entry -> quoted(String.valueOf(entry.getKey())) + ":" + json(entry.getValue()))
                    .collect(joining(",", "{", "}"));
        }
        throw new IllegalArgumentException(value + " is not JSON; convert it to a string, a collection or a map");
    }

    private static String quoted(String text) {
        StringBuilder result = new StringBuilder("\"");
        for (char c : text.toCharArray()) {
            if (c == '"' || c == '\\') {
                result.append('\\').append(c);
            } else if (c < ' ') {
                result.append(c < 16 ? "\\u000" : "\\u00").append(Integer.toHexString(c));
            } else {
                result.append(c);
            }
        }
        return result.append('"').toString();
    }
}
