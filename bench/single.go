package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
)

// single is a server with one process. It accepts the same requests as a region and answers in the same format, so that the
// clients have the same work.
type single struct {
	servers
	address string
	conns   connections
	region  *region // its agents sign the proofs
}

// startSingle starts this program as a server and waits until it listens. The server's arguments are its command, its
// address and args.
func startSingle(ctx context.Context, r *region, log, command string, args ...string) (single, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return single{}, err
	}
	s := single{address: addresses[0], region: r}
	c, err := start(ctx, log, append([]string{command, s.address}, args...)...)
	if err != nil {
		return single{}, err
	}
	s.servers = servers{c}
	err = await(ctx, "the server "+command+" to listen", func(context.Context) error { return s.conns.open(s.address, 1) })
	if err != nil {
		s.close()
	}
	return s, err
}

func (s *single) ask(_ context.Context, l load, round int) (ask, error) {
	return s.region.askOver(&s.conns, s.address, l, round)
}

func (s *single) close() {
	s.conns.close()
	s.end()
}

// serve runs an HTTP server that passes the proofs of each request to take and then answers that all were accepted.
func serve(address string, take func(ctx context.Context, lines [][]byte) error) error {
	server := http.Server{Addr: address, ReadHeaderTimeout: patience, Handler: taker(take)}
	return server.ListenAndServe()
}

func taker(take func(ctx context.Context, lines [][]byte) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		lines := bytes.Split(body, []byte{'\n'})
		if err == nil {
			err = take(r.Context(), lines)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		_, _ = io.WriteString(w, strings.Repeat(`{"code":0,"finality":"committed"}`+"\n", len(lines))) // an error affects the client, which reports it
	}
}
