package localapi

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"

	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	queryBytesMax = 64 << 10
	queriesMax    = 16 // at a time; the clients of further ones try again
)

// Searcher runs a query about the calls of this machine.
type Searcher func(context.Context, *calllog.Query) (calllog.Response, error)

// ServeCalls serves queries on a Unix socket until the context ends. The calls have commands and directories, so the
// socket's permissions are not the only protection: the kernel must confirm that a connection is from this user or from
// root.
func ServeCalls(ctx context.Context, l net.Listener, search Searcher, log *slog.Logger) error {
	return Serve(ctx, ownListener{l, requirePeerUser(os.Geteuid())}, callsHandler(ctx, search), log)
}

// requirePeerUser returns a check that a connection to a Unix socket is from a user or from root.
func requirePeerUser(user int) func(net.Conn) bool {
	return func(c net.Conn) (is bool) {
		socket, ok := c.(*net.UnixConn)
		if !ok {
			return false
		}
		raw, err := socket.SyscallConn()
		return err == nil && raw.Control(func(fd uintptr) {
			uid, err := peerOf(int(fd))
			is = err == nil && (uid == user || uid == 0)
		}) == nil && is
	}
}

// callsHandler searches with the service's context, not with the request's: a client that leaves must not interrupt a
// write to the index.
func callsHandler(ctx context.Context, search Searcher) http.Handler {
	running := make(chan struct{}, queriesMax)
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+calllog.Route, func(w http.ResponseWriter, r *http.Request) {
		var q calllog.Query
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, queryBytesMax)).Decode(&q); err != nil {
			http.Error(w, "read the query: "+err.Error(), http.StatusBadRequest)
			return
		}

		select {
		case running <- struct{}{}:
		default:
			http.Error(w, "too many concurrent queries", http.StatusServiceUnavailable)
			return
		}
		defer func() { <-running }()

		switch a, err := search(ctx, &q); {
		case err == nil:
			w.Header().Set("Content-Type", wire.MediaJSON)
			_ = json.NewEncoder(w).Encode(a) // an error means that the client has gone
		case ctx.Err() != nil:
			http.Error(w, "shutting down", http.StatusServiceUnavailable)
		case errors.Is(err, wire.ErrNotFound):
			http.Error(w, err.Error(), http.StatusNotFound)
		default:
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})

	return mux
}
