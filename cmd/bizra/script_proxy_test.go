package main

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/bizra/bizra/sdk/wire"
)

// startProxy starts a proxy for the node in $BIZRA_NODE. It forwards the requests for which intercept returns false.
func startProxy(ts *testscript.TestScript, intercept func(http.ResponseWriter, *http.Request) bool) *httptest.Server {
	forward := httputil.NewSingleHostReverseProxy(must(url.Parse(ts.Getenv("BIZRA_NODE"))))
	forward.ErrorLog = log.New(io.Discard, "", 0) // commands may end during a request
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			forward.ServeHTTP(w, r)
		}
	}))
}

// fakeNode starts a proxy that responds to a path with the file DIR/PATH.json, if that exists. Its URL is in $FAKE.
func fakeNode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: fakenode DIR")
	}

	dir := ts.MkAbs(args[0])
	proxy := startProxy(ts, func(w http.ResponseWriter, r *http.Request) bool {
		response, err := os.ReadFile(filepath.Join(dir, r.URL.Path+".json"))
		if err == nil {
			w.Header().Set("Content-Type", wire.MediaJSON)
			_, _ = w.Write(response) // the command reports a broken response
		}
		return err == nil
	})
	ts.Defer(proxy.Close)
	ts.Setenv("FAKE", proxy.URL)
}

// failNode runs a command against a node that fails all requests, then all but the first one, and so on. Each of these
// runs must fail and show the node's error. The last run meets no fault, and must succeed.
//
// With -partial, a run may succeed despite a fault, because the command can do without its last requests.
func failNode(ts *testscript.TestScript, neg bool, args []string) {
	isPartial := len(args) > 0 && args[0] == "-partial"
	if isPartial {
		args = args[1:]
	}
	if neg || len(args) == 0 {
		ts.Fatalf("usage: failnode [-partial] COMMAND ARG…")
	}

	const fault = "injected fault"
	var remaining atomic.Int64
	proxy := startProxy(ts, func(w http.ResponseWriter, _ *http.Request) bool {
		if remaining.Add(-1) >= 0 {
			return false
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusBadRequest) // clients do not retry it
		_ = json.NewEncoder(w).Encode(wire.Problem{Status: http.StatusBadRequest, Title: "Bad Request", Detail: fault})
		return true
	})
	defer proxy.Close()
	defer ts.Setenv("BIZRA_NODE", ts.Getenv("BIZRA_NODE"))
	ts.Setenv("BIZRA_NODE", proxy.URL)

	for healthy := int64(0); ; healthy++ {
		remaining.Store(healthy)
		err := ts.Exec(args[0], args[1:]...)
		switch isFaulty := remaining.Load() < 0; {
		case !isFaulty && healthy == 0:
			ts.Fatalf("the command sent no request")
		case !isFaulty:
			ts.Check(err)
			return
		case err == nil && (!isPartial || healthy == 0):
			ts.Fatalf("the command succeeded although request %d failed", healthy+1)
		case err != nil && !strings.Contains(ts.ReadFile("stderr"), fault):
			ts.Fatalf("the command does not report the failure of request %d", healthy+1)
		}
	}
}
