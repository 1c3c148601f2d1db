package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/test/kit/workload"
)

// taken is the answer of a [single] for each proof.
const taken = `{"code":0,"finality":"committed"}` + "\n"

// single is a server with one process. It accepts the same requests as a region.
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
	err = await(ctx, "the server "+command+" to listen", func(context.Context) error {
		return s.conns.open(s.address, 1)
	})
	if err != nil {
		s.close()
	}
	return s, err
}

// ask signs all proofs of a round before the time is measured. They are the steps that the region gets, but with an
// invented head, since this server follows no sessions.
func (s *single) ask(_ context.Context, l load, _ int) (ask, error) {
	bodies := make([][]byte, l.Requests)
	head := strings.Repeat("a", 64)
	var signers errgroup.Group
	signers.SetLimit(runtime.GOMAXPROCS(0))
	for n := range bodies {
		signers.Go(func() (err error) {
			ids := sessionIDs(rand.Text(), l.PerRequest)
			bodies[n], err = sign(s.region.agent(n), len(ids), func(i int) workload.Step {
				return workload.CallStep(ids[i], n, head)
			})
			return err
		})
	}

	if err := signers.Wait(); err != nil {
		return nil, err
	}

	return func(_ context.Context, c, n int) error {
		answer, err := s.conns[c].post(l.media(), bodies[n])
		if got := bytes.Count(answer, []byte(taken)); err == nil && got != l.PerRequest {
			return fmt.Errorf("%d of %d proofs were taken: %.400s", got, l.PerRequest, answer)
		}
		return err
	}, s.conns.open(s.address, l.Clients)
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
		_, _ = io.WriteString(w, strings.Repeat(taken, len(lines))) // an error affects the client, which reports it
	}
}
