// Package amberiotrace writes a node's causally linked events for `checker verify`.
// Copy this file into your project (MIT licence). The format is in Amberio's docs/verify/traces.md#add-an-emitter.
//
// An event is in the file when Emit returns, so it survives kill -9. It is not synced to the disk.
package amberiotrace

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"
)

// Fields are an event's own fields: anything that encoding/json can write.
type Fields map[string]any

// Trace is the trace of one incarnation of a node. Goroutines may share it.
type Trace struct {
	node        string
	incarnation int
	mutex       sync.Mutex
	file        *os.File
	seq         uint64
	ended       error // why nothing more may be written: only the last line may be torn
}

var nodeName = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

// Open begins the node's next incarnation with a Start event.
func Open(directory, node string) (*Trace, error) {
	if !nodeName.MatchString(node) {
		return nil, fmt.Errorf("the node is called %q; use letters, digits, _ and -", node)
	}
	if err := os.MkdirAll(directory, 0o777); err != nil {
		return nil, err
	}
	incarnation, path := nextIncarnation(directory, node)
	// The file gets its name once it has a whole line. Unlike a rename, a link never replaces another trace.
	draft := fmt.Sprintf("%s.%d.tmp", path, os.Getpid())
	file, err := os.Create(draft)
	if err != nil {
		return nil, err
	}
	defer os.Remove(draft)
	trace := &Trace{node: node, incarnation: incarnation, file: file}
	if _, err = trace.Emit("Start", Fields{"format": 1}); err == nil {
		err = os.Link(draft, path)
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return trace, nil
}

// Emit writes an event that the events with the ids in causes have led to, and returns its own id.
// It fails, and writes nothing, if a field has a reserved name or is not JSON.
// Once a write has failed, every later call fails: a trace must not have a gap.
func (t *Trace) Emit(event string, fields Fields, causes ...string) (string, error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.write(event, fields, causes)
}

// Close ends the trace with a Stop event, unless it has failed or ended already.
func (t *Trace) Close() (err error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	defer t.file.Close()
	if t.ended == nil {
		_, err = t.write("Stop", nil, nil)
		t.ended = os.ErrClosed
	}
	return err
}

func (t *Trace) write(event string, fields Fields, causes []string) (string, error) {
	if t.ended != nil {
		return "", t.ended
	}
	record := Fields{
		"node": t.node, "incarnation": t.incarnation, "seq": t.seq + 1, "time_ms": time.Now().UnixMilli(),
		"event": event, "cause": append([]string{}, causes...), // a nil slice would be null
	}
	for name, value := range fields {
		if _, reserved := record[name]; reserved {
			return "", fmt.Errorf("the field name %q is reserved; choose another", name)
		}
		record[name] = value
	}
	line, err := json.Marshal(record)
	if err != nil {
		return "", err
	}
	if _, t.ended = t.file.Write(append(line, '\n')); t.ended != nil {
		return "", t.ended
	}
	t.seq++
	return fmt.Sprintf("%s.%d.%d", t.node, t.incarnation, t.seq), nil
}

func nextIncarnation(directory, node string) (int, string) {
	for incarnation := 1; ; incarnation++ {
		path := filepath.Join(directory, fmt.Sprintf("%s.%d.ndjson", node, incarnation))
		if _, err := os.Stat(path); err != nil {
			return incarnation, path
		}
	}
}
