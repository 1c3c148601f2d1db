package relay

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// startService starts a service in a new home.
func startService(t *testing.T, handle Handler) (home string) {
	t.Helper()
	home = t.TempDir()
	l, err := net.Listen("unix", filepath.Join(home, FileSocket))
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		Serve(ctx, l, handle)
	}()
	t.Cleanup(func() {
		stop()
		<-ended
	})
	return home
}

// mustForward asks until the service takes the event. On a busy machine it may miss the second that a hook waits for
// that.
func mustForward(t *testing.T, home string, c Caller, event []byte) (a *Response) {
	t.Helper()
	var err error
	if !check.Within(check.Patience, func() bool { a, err = Forward(home, c, event); return err == nil }) {
		t.Fatalf("an event of %d bytes is not answered: %v", len(event), err)
	}
	return a
}

func TestForward_RelaysEventAndResponse(t *testing.T) {
	check.E2E(t)

	caller := Caller{CLI: "claude", Parent: 7, Attended: true}
	home := startService(t, func(_ context.Context, c Caller, event []byte) Response {
		if c != caller {
			t.Errorf("the service is told of %+v, want %+v", c, caller)
		}
		if len(event) == 0 {
			panic("nothing to judge")
		}
		return Response{Code: 2, Out: event, Err: []byte("no")}
	})

	for _, size := range []int{1, EventBytesMax} {
		event := bytes.Repeat([]byte("x"), size)
		if a := mustForward(t, home, caller, event); !reflect.DeepEqual(a, &Response{Code: 2, Out: event, Err: []byte("no")}) {
			t.Errorf("an event of %d bytes is not answered as it was judged", size)
		}
	}

	for name, event := range map[string][]byte{
		"a panic":                   nil,
		"an event that is too long": make([]byte, EventBytesMax+1),
	} {
		if a, err := Forward(home, caller, event); err == nil {
			t.Errorf("%s: answered %+v, want an error", name, a)
		}
	}

	mustForward(t, home, caller, []byte("x")) // the service has survived the panic
	t.Setenv("HOME", "/elsewhere")            // now both see the same home again, but not the one of the request below
	r := request{
		Caller:       caller,
		surroundings: strings.Replace(filesystemIdentity(), "/elsewhere", "/home/ada", 1),
		event:        []byte("x"),
	}

	conn, err := net.Dial("unix", filepath.Join(home, FileSocket))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if err := r.write(conn); err != nil {
		t.Fatal(err)
	}
	if n, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("a hook with another home folder gets %d bytes (%v), want the connection closed", n, err)
	}
}

// TestForward_FailsIfServiceDoesNotRespond checks that the hook notices soon, so that it can evaluate the call itself.
func TestForward_FailsIfServiceDoesNotRespond(t *testing.T) {
	check.E2E(t)

	home := t.TempDir()
	if _, err := Forward(home, Caller{}, []byte("x")); err == nil {
		t.Error("without a socket there is an answer")
	}

	l, err := net.Listen("unix", filepath.Join(home, FileSocket)) // the system accepts connections, but no process reads
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Forward(home, Caller{}, []byte("x")); err == nil {
		t.Error("a service that is stopped answers")
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// FuzzRequest reads random requests, because any process of this user can write to the socket.
func FuzzRequest(f *testing.F) {
	var b bytes.Buffer
	if err := (&request{Caller{"codex", 1, false}, "here", []byte("{}")}).write(&b); err != nil {
		f.Fatal(err)
	}

	f.Add(b.Bytes())
	f.Add([]byte("\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := readRequest(bytes.NewReader(text))
		if err != nil {
			return
		}

		var again bytes.Buffer
		if err := r.write(&again); err != nil {
			t.Fatal(err)
		}
		if same, err := readRequest(&again); err != nil || !reflect.DeepEqual(same, r) {
			t.Errorf("%+v is read as %+v (%v)", r, same, err)
		}
	})
}
