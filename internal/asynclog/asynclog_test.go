package asynclog

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
)

func TestWriter_PreservesOrder(t *testing.T) {
	var out bytes.Buffer
	w := New(&out)
	for _, line := range []string{"a\n", "b\n", "c\n"} {
		if n, err := w.Write([]byte(line)); n != len(line) || err != nil {
			t.Fatalf("write %q: %d, %v", line, n, err)
		}
	}

	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); got != "a\nb\nc\n" {
		t.Errorf("got %q", got)
	}
}

func TestWriter_DropsLinesInsteadOfBlocking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, pipe := io.Pipe()
		w := New(pipe)
		line := []byte(strings.Repeat("x", 1<<10) + "\n")
		const lines = 3 * queueBytesMax >> 10
		for range lines {
			_, _ = w.Write(line) // would block forever if it waited for the reader
		}

		read := make(chan string)
		go func() {
			text, _ := io.ReadAll(r)
			read <- string(text)
		}()
		synctest.Wait()
		_, _ = w.Write([]byte("last\n"))
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}

		_ = pipe.Close()
		text := <-read
		if got := strings.Count(text, "xxx\n"); got < queueBytesMax>>10/2 || got >= lines {
			t.Errorf("%d of %d lines arrived; about %d fit the queue", got, lines, queueBytesMax>>10)
		}
		if !strings.Contains(text, "log lines were dropped") || !strings.HasSuffix(text, "last\n") {
			t.Errorf("the end of the log does not say that lines were dropped, or lacks the last line: %q",
				text[len(text)-200:])
		}
	})
}

func TestWriter_CloseTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, pipe := io.Pipe()
		w := New(pipe)
		_, _ = w.Write([]byte("nobody reads this\n"))
		if err := w.Close(); err == nil {
			t.Error("Close returned nil though nobody had read the log")
		}
		_ = r.Close()
	})
}

func TestWriter_IgnoresBrokenPipe(t *testing.T) {
	w := New(brokenPipe{})
	for range 10 {
		if _, err := w.Write([]byte("a\n")); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, errors.New("broken pipe") }
