// Package gateway implements a reverse proxy for LLM APIs. An agent only needs to point its base URL at it.
//
// The gateway listens on loopback and requires a client token. It routes each request with package models, has the
// governor evaluate and record each attempt, and forwards the bytes. Each backend receives only its own credential. The
// gateway does not translate between APIs, cache responses, or combine responses from different backends.
package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	fileState      = "gateway.state"        // the gateway's address, a space, and why it cannot listen there
	fileWakeup     = "gateway.wakeup"       // FIFO by which commands tell the service of a new token or port
	checkInterval  = 500 * time.Millisecond // while the port is taken
	editInterval   = 10 * time.Second       // while there is a token; finds changes of models.yaml
	closedInterval = time.Minute            // while there is no token
	stopTimeout    = 2 * time.Second
)

// Run serves the clients of a home until the context ends. The port is open only while there is a token, and follows
// models.yaml. If it is in use, Run keeps trying, and [Check] says so. When Run returns, every response is recorded.
func Run(ctx context.Context, home *homedir.Home, governor *govern.Governor, log *slog.Logger) {
	gw := newGateway(home, governor)
	state := filepath.Join(home.Dir, fileState)
	var running sync.WaitGroup
	running.Go(func() { gw.registry.Run(ctx) })
	running.Go(func() { gw.meter.FollowSpending(ctx) })

	wake := make(chan struct{}, 1)
	if stopListening, err := homefile.Listen(filepath.Join(home.Dir, fileWakeup), wake); err != nil {
		log.Warn("the gateway may be slow to detect its first token", "error", err)
	} else {
		defer stopListening()
	}

	open := ""
	reported := ""
	stop := func() {}
	_ = os.Remove(state)
	for ctx.Err() == nil {
		address := gw.address()
		problem := ""
		if address != open {
			stop()
			open = ""
			stop = func() {}
		}

		if address != open {
			if l, err := new(net.ListenConfig).Listen(ctx, "tcp", address); err != nil {
				problem = err.Error()
			} else {
				open = address
				stop = gw.serve(ctx, l, log)
			}
		}

		reported = updateStateFile(state, reported, address, problem)
		gw.sessions.endIdleTurns(ctx, governor, sessionIdle)

		pause := closedInterval
		switch {
		case problem != "":
			pause = checkInterval
		case gw.hasTokens():
			pause = editInterval
		}

		select {
		case <-wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}

	_ = os.Remove(state)
	stop()
	running.Wait()
	_ = gw.peers.Close() // no request is open
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	gw.sessions.endIdleTurns(ctx, governor, 0)
}

// wakeGateway makes the service of a home look at the tokens and at models.yaml now.
func wakeGateway(home string) { homefile.Wake(filepath.Join(home, fileWakeup)) }

// updateStateFile updates the state file, whose content is reported, and returns its new content. Without an address,
// there is no file. After a failure the content stays, so the next call tries again.
func updateStateFile(file, reported, address, problem string) string {
	now := address + " " + problem
	switch {
	case address != "" && now != reported:
		if err := durable.Swap(file, []byte(now), homedir.FileMode, false); err == nil {
			return now
		}
	case address == "" && reported != "":
		if err := os.Remove(file); err == nil {
			return ""
		}
	}
	return reported
}

func (g *gateway) hasTokens() bool {
	files, _ := os.ReadDir(filepath.Join(g.home.Dir, dirTokens)) // there is no directory before the first token
	return len(files) > 0
}

// address returns where the gateway must listen, or "". If models.yaml has a fault, `bizra models list` shows it.
func (g *gateway) address() string {
	if g.hasTokens() {
		if c, err := g.home.Models(); err == nil {
			return c.Address()
		}
	}
	return ""
}

// serve serves a listener until stop is called, which interrupts the responses and waits until they are recorded.
func (g *gateway) serve(ctx context.Context, l net.Listener, log *slog.Logger) (stop func()) {
	ctx, interrupt := context.WithCancel(ctx)
	ctx = context.WithValue(ctx, stoppingKey{}, ctx.Done())
	conns := netutil.NewConnLimit(connectionsMax, func() {})
	s := &http.Server{
		Handler:           g,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       10 * time.Minute,
		MaxHeaderBytes:    headerBytesMax,
		ConnState:         conns.ConnState,
		ConnContext:       netutil.WithConn,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}

	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(conns.Listen(l)) }) // it ends only when the server is closed
	return func() {
		interrupt()
		ctx := context.WithoutCancel(ctx)
		within, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		_ = s.Shutdown(within)
		_ = s.Close() // for clients that do not read
		serving.Wait()
		_ = g.requests.Acquire(ctx, requestsMax) // the context never ends
		g.requests.Release(requestsMax)
	}
}

// ErrPortTaken means that another program listens on the gateway's port. It would get the clients' tokens, credentials
// and prompts.
var ErrPortTaken = errors.New("stop the process that is using the port")

// Check returns nil if the gateway of a home listens at an address, and otherwise what to do. It waits for a service
// that has yet to notice a new token or port. The service itself must not call it; see [homedir.Dir.ServicePID].
func Check(ctx context.Context, dir homedir.Dir, address string) error {
	return awaitState(ctx, dir, address, dir.ServicePID)
}

func awaitState(ctx context.Context, dir homedir.Dir, address string, service func() int) error {
	if len(ListTokens(string(dir))) == 0 {
		return errors.New("the gateway is disabled until a token exists: " +
			"run `bizra access token --role models --name AGENT`")
	}

	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	wakeGateway(string(dir))
	for ; service() != 0 && ctx.Err() == nil; _ = periodic.Sleep(ctx, checkInterval/10) {
		state, _ := os.ReadFile(dir.Path(fileState)) // a service that starts has not written it yet
		if problem, ok := strings.CutPrefix(string(state), address+" "); ok && problem == "" {
			return nil
		} else if ok {
			return fmt.Errorf("the gateway is not listening (%s): %w, or set a different `port` in %s/%s",
				problem, ErrPortTaken, dir, settings.FileModels)
		}
	}

	return errors.New("the gateway is not listening because the service is stopped or out of date: run `bizra up`")
}
