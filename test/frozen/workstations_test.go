package frozen_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

func TestWorkstation_KeepsItsRecords(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	want := corpus.ReadReports(t).Workstation
	receiver := startReceiver(t)
	ada := m.newUser(corpus.Home(t, "workstation.tar.gz"))
	ada.up()

	ada.expectLog("expected/workstation-log.jsonl")
	searches := map[string][]string{}
	for flags := range want.Searches {
		searches[flags] = listIDs(t, ada.readLog(strings.Fields(flags)...))
	}
	check.Equal(t, searches, want.Searches)

	ada.expectRecall(want.Recall, "--all")
	expectFields(t, ada.runMemory("export"), corpus.Read(t, "expected/workstation-memories.jsonl"))

	// The personal rule still applies, and the agent's key still signs.
	const export = `{"id":1,"op":"begin","agent":"support-bot","session":"new","call":"c1","tool":"export_orders"}`
	var response struct{ Decision, Rule string }
	check.NoError(t, json.Unmarshal(ada.runProgram(export+"\n", "bizra-guard"), &response))
	check.Equal(t, response.Decision+" "+response.Rule, "deny person/no-exports")

	ada.run("hook", "flush")
	latest := corpus.DecodeLines[wire.Call](t, ada.readLog("--session", "new"))
	if len(latest) != 1 || latest[0].Entry == nil {
		t.Fatalf("the new session has the calls %+v, want one with a ledger entry", latest)
	}

	ada.awaitExport(receiver, latest[0].ID)
	for _, call := range corpus.DecodeLines[wire.Call](t, corpus.Read(t, "expected/workstation-log.jsonl")) {
		// A call is sent again when its request expires.
		if receiver.has(call.ID) && call.RequestState != outcome.RequestPending {
			t.Errorf("the receiver got the call %s (%s) again", call.ID, call.Command)
		}
	}
}

func TestTeamWorkstation_SendsRecordsOnce(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	ada := m.newUser(corpus.Home(t, "team-workstation.tar.gz"))
	ada.expectLog("expected/team-workstation-log.jsonl")

	m.startTeam()
	operator := m.newOperator()
	operator.awaitLog()
	before := len(listIDs(t, operator.readLog()))

	// The second start must find nothing to send.
	for range 2 {
		ada.up()
		ada.run("hook", "flush")
		ada.run("down", "--yes")
	}

	unsent := corpus.ReadReports(t).TeamWorkstation.Unsent
	var sent, received []string
	for _, call := range corpus.DecodeLines[wire.Call](t, ada.readLog()) {
		if slices.Contains(unsent, call.ID) {
			sent = append(sent, call.Digest+" "+call.Result)
		}
	}
	for _, call := range corpus.DecodeLines[wire.Call](t, operator.readLog())[before:] {
		received = append(received, call.Digest+" "+call.Result)
	}
	check.Equal(t, len(sent), len(unsent))
	check.Equal(t, received, sent)
}

// up installs this build and starts the service. It has no terminal, so it can't sign any settings.
func (u *user) up() {
	u.t.Helper()
	u.t.Cleanup(func() { u.run("down", "--yes") })
	u.run("up", "--yes")
}

// awaitExport waits until the receiver has a call, and no other call is pending.
func (u *user) awaitExport(r *receiver, id string) {
	u.t.Helper()
	check.Eventually(u.t, check.Patience, "all calls are exported", func() bool {
		var export struct{ Waiting int }
		check.NoError(u.t, json.Unmarshal(u.run("hook", "export", "--json"), &export))
		return r.has(id) && export.Waiting == 0
	})
}

// receiver is an OTLP receiver that keeps the requests without decoding them.
type receiver struct {
	mu       sync.Mutex
	requests []byte
}

func startReceiver(t *testing.T) *receiver {
	t.Helper()
	r := &receiver{}
	listener := check.Must(net.Listen("tcp", corpus.ReceiverAddress))
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: r}}
	server.Start()
	t.Cleanup(server.Close)
	return r
}

func (r *receiver) ServeHTTP(_ http.ResponseWriter, request *http.Request) {
	body := check.Must(io.ReadAll(check.Must(gzip.NewReader(request.Body))))

	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests = append(r.requests, body...)
}

func (r *receiver) has(id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return bytes.Contains(r.requests, []byte(id))
}
