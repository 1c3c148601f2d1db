package callindex

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// waitingIndex is an index in virtual time, to which attempts of one call are added.
type waitingIndex struct {
	*Index
	t *testing.T
}

const waitingCall = "123456789012abcdef0123456789abcdef0123456789abcdef0123456789abcd"

func withIndex(t *testing.T, run func(waitingIndex)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		index, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
		if err != nil {
			t.Fatal(err)
		}
		defer index.Close()
		run(waitingIndex{index, t})
	})
}

func (x waitingIndex) do(change func(*Writer) error) {
	x.t.Helper()
	err := x.Write(x.t.Context(), func(w *Writer) error {
		w.agents = map[string]registration{"bot-1": {replicas: "acme bot"}, "bot-2": {replicas: "acme bot"}}
		return change(w)
	})
	if err != nil {
		x.t.Fatal(err)
	}
}

// attemptOf returns an attempt that waits for an hour.
func attemptOf(w *Writer, agent string) *Row {
	return &Row{Awaits: waitingCall, Instances: w.agents[agent].replicas, Call: wire.Call{
		AgentID: agent, Decision: wire.CallPending, Request: waitingCall, Expires: timeText(time.Now().Add(time.Hour)),
	}}
}

func (x waitingIndex) ask(agent string) {
	x.do(func(w *Writer) error { return w.Add(time.Now(), attemptOf(w, agent)) })
}

func (x waitingIndex) expect(after string, want ...string) {
	x.t.Helper()
	page, err := x.List(x.t.Context(), wire.ActivityQuery{After: 1})
	if err != nil {
		x.t.Fatal(err)
	}

	var got []string
	for i := range page.Calls {
		got = append(got, page.Calls[i].Decision)
	}
	if !slices.Equal(got, want) {
		x.t.Errorf("after %s, the calls are %q, want %q", after, got, want)
	}
}

func TestAWaitEndsWithoutAnEntry(t *testing.T) {
	withIndex(t, func(x waitingIndex) {
		x.ask("bot-1")
		<-time.After(time.Hour - time.Millisecond)
		x.expect("almost an hour", wire.CallPending)
		<-time.After(time.Second)
		x.expect("an hour", wire.CallExpired)

		x.ask("bot-1")
		x.expect("a new request", wire.CallExpired, wire.CallPending)
	})
}

// An index that is rebuilt can read a request and its answer in different transactions, long after both.
func TestAnAnswerFindsACallThatSeemedExpired(t *testing.T) {
	withIndex(t, func(x waitingIndex) {
		x.ask("bot-1")
		<-time.After(2 * time.Hour)
		x.expect("two hours", wire.CallExpired)

		x.do(func(w *Writer) error {
			return w.ResolvePending("bot-1", waitingCall, func(r *Row) { r.Decision = wire.CallRejected })
		})
		x.expect("the rejection was read", wire.CallRejected)
	})
}

func TestOnlyReplicasShareAWait(t *testing.T) {
	withIndex(t, func(x waitingIndex) {
		x.ask("bot-1")
		x.ask("bot-2")
		x.ask("eve")
		x.expect("three agents asked", wire.CallPending, wire.CallPending)

		x.do(func(w *Writer) error {
			return w.Add(time.Now(), &Row{Used: waitingCall, Call: wire.Call{AgentID: "bot-1", Decision: wire.CallApproved}})
		})
		x.expect("a replica ran it", wire.CallPending, wire.CallApproved)

		if call, err := x.Get(x.t.Context(), wire.ShortID(waitingCall)); err != nil || call.Decision != wire.CallApproved {
			x.t.Errorf("the short id gives %+v (%v), want the attempt that ran", call, err)
		}
	})
}

func TestALogLineKeepsWhatTheLedgerKnows(t *testing.T) {
	for _, decision := range []string{wire.CallPending, wire.CallRejected} {
		withIndex(t, func(x waitingIndex) {
			x.do(func(w *Writer) error {
				proof := attemptOf(w, "ada")
				proof.Entry = new(int64(7))
				proof.Digest = "digest"
				proof.Line = "line"
				proof.Decision = decision

				logged := attemptOf(w, "ada")
				logged.Record = "id"
				logged.Line = "line"
				return errors.Join(w.Add(time.Now(), proof), w.Add(time.Now(), logged), w.JoinProof("id"))
			})
			x.expect("the line followed its proof", decision)

			// This short id looks like the index of an entry.
			if call, err := x.Get(x.t.Context(), wire.ShortID(waitingCall)); err != nil || call.ID != "id" {
				x.t.Errorf("the short id gives %+v (%v), want the call", call, err)
			}
		})
	}
}

func TestTheSharedNameFindsAllReplicas(t *testing.T) {
	withIndex(t, func(x waitingIndex) {
		x.ask("bot-1")
		<-time.After(2 * time.Hour) // so that the second request is a new call
		x.ask("bot-2")
		x.ask("eve")

		page, err := x.List(x.t.Context(), wire.ActivityQuery{Agent: "bot"})
		if err != nil || len(page.Calls) != 2 {
			x.t.Errorf("listed the calls of bot: got %+v (%v), want those of its two replicas", page, err)
		}
	})
}
