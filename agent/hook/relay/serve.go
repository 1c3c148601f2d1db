package relay

import (
	"context"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"time"
)

const (
	// atOnceMax limits the events at a time. Further hooks evaluate by themselves instead of waiting for long.
	atOnceMax  = 16
	pauseFault = 100 * time.Millisecond // after an error of Accept, for example without free file descriptors
)

// Handler responds to an event.
type Handler func(ctx context.Context, c Caller, event []byte) Response

// Serve serves the hooks of a home until the context ends. It finishes events that it has accepted.
func Serve(ctx context.Context, l net.Listener, handle Handler) {
	stop := context.AfterFunc(ctx, func() { _ = l.Close() }) // this ends Accept
	defer stop()

	var calls sync.WaitGroup
	defer calls.Wait()

	free := make(chan struct{}, atOnceMax)
	for {
		free <- struct{}{}
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			<-free
			select {
			case <-time.After(pauseFault):
			case <-ctx.Done():
			}
			continue
		}

		calls.Go(func() {
			defer func() { <-free }()
			defer conn.Close()
			_ = handleConnection(context.WithoutCancel(ctx), conn, handle) // on an error, the hook evaluates by itself
		})
	}
}

// handleConnection responds to one event. A panic ends only the connection, because the same process may be the
// region's voter. The hook then evaluates by itself, where the same panic blocks the call.
func handleConnection(ctx context.Context, conn net.Conn, handle Handler) (err error) {
	defer func() {
		if recover() != nil {
			err = errors.New("failed to evaluate the event")
		}
	}()

	_ = conn.SetDeadline(time.Now().Add(acceptTimeout)) // fails only on a closed connection, as the next read does
	r, err := readRequest(conn)
	if err != nil {
		return err
	}
	if r.surroundings != filesystemIdentity() {
		return errOther
	}
	if _, err := io.WriteString(conn, taken); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()

	a := handle(ctx, r.Caller, r.event)
	_ = conn.SetDeadline(time.Now().Add(acceptTimeout))
	return writeFields(conn, []byte(strconv.Itoa(a.Code)), a.Out, a.Err)
}
