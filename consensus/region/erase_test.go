package region

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// TestErasure_RemovesAttachmentFromEveryDisk checks that no file of any voter has an erased attachment. Some voters
// were down at the time, and got the log or a snapshot later. All ledgers must stay valid.
func TestErasure_RemovesAttachmentFromEveryDisk(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t)
	agent, operator := c.fed.Agent("agent-1", time.Now().UnixMilli()), c.fed.Operator("a", time.Now().UnixMilli())
	l := c.awaitLeader()
	const secret, kept, later = "the customer is called Ada Lovelace", "this may be known", "written while one was away"
	secretProof, secretAttachment := c.signSessionWithReason(agent, "s-secret", secret)
	first := c.mustAccept(l, secretProof, secretAttachment)
	second := c.mustOpenSessionWithReason(l, agent, "s-kept", kept)
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "every voter to have the attachment", func() bool {
			return len(filesContaining(t, n.dataDir, secret)) > 0
		})
	}

	away, behind := c.stopFollower(l)
	third := c.mustOpenSessionWithReason(l, agent, "s-later", later)
	c.mustAccept(l, operator.Sign("attachment.erase", map[string]any{"region": "a", "session": "s-secret"}, ""))
	for _, n := range c.nodes {
		if n != away {
			check.Eventually(t, check.Patience, "the attachment to leave the disks", func() bool {
				return len(filesContaining(t, n.dataDir, secret)) == 0
			})
		}
	}
	if len(filesContaining(t, away.dataDir, secret)) == 0 {
		t.Fatal("the voter that is away has no attachment to erase: the test does not test")
	}

	// Write until the voter needs a snapshot. The leader may still send one batch that it read before the compaction.
	for i := 0; l.current().Status().SnapshotIndex <= behind+2*maxAppendEntries; i++ {
		c.mustOpenSession(l, agent, fmt.Sprintf("s-%d", i))
	}
	opened := away.stateOpens
	if err := c.newRegion(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, check.Patience, "the attachment to leave the disk that was away", func() bool {
		return len(filesContaining(t, away.dataDir, secret)) == 0
	})

	// Sending the proof with its attachment again must not restore it.
	c.mustAccept(l, secretProof, secretAttachment)
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to hold the same", func() bool {
			return n.current().Status().AppliedIndex == l.current().Status().AppliedIndex
		})
		for entry, want := range map[int64]string{first.Index: "", second.Index: kept, third.Index: later} {
			records, _, err := n.current().AttachmentsFrom(entry, entry, 1)
			if got := fmt.Sprint(records); err != nil || (want == "") != (len(records) == 0) || want != "" && records[0].Attachment.Text != want {
				t.Errorf("%s has the attachments %s of entry %d, want %q: %v", n.id, got, entry, want, err)
			}
		}

		if n.failure != nil {
			t.Errorf("%s stopped: %v", n.id, n.failure)
		}
	}
	for _, n := range c.nodes {
		if err := n.current().Close(); err != nil {
			t.Fatal(err)
		}
		if files := filesContaining(t, n.dataDir, secret); len(files) > 0 {
			t.Errorf("the erased attachment is in %v", files)
		}
		if _, err := verifyRealState(t.Context(), filepath.Join(n.dataDir, stateName), nil); err != nil {
			t.Errorf("%s: %v", n.id, err)
		}
	}
	if away.stateOpens < opened+2 {
		t.Error("the voter that was away has received no snapshot")
	}
}

// callbackHandler is a log handler that calls a function for each message.
type callbackHandler struct {
	slog.Handler
	call func(message string)
}

func (callbackHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h callbackHandler) Handle(_ context.Context, record slog.Record) error {
	h.call(record.Message)
	return nil
}

// A client signs a rejected step again, so the same content is also staged for a proof that no erasure can name.
func TestErasure_IsReportedOnlyWhenNoFileHasContent(t *testing.T) {
	check.E2E(t)

	const secret = "the customer is called Ada Lovelace"
	reports := make(chan []string, 16)
	c := newRealCluster(t, withLongLog, func(n *realNode, cfg *Config) {
		cfg.Logger = slog.New(callbackHandler{slog.DiscardHandler, func(message string) {
			if strings.HasPrefix(message, "erasure is complete") {
				reports <- filesContaining(t, n.dataDir, secret)
			}
		}})
	})

	leader := c.awaitLeader()
	agent := c.fed.Agent("agent-1", 0)
	c.mustOpenSessionWithReason(leader, agent, "s", secret)
	c.mustRejectSession(leader, impostorOf(agent), "other", secret)

	operator := c.fed.Operator("a", time.Now().UnixMilli())
	c.mustAccept(leader, operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "session": "s"}, ""))
	later := c.mustOpenSessionWithReason(leader, agent, "later", "a later reason")

	check.Eventually(t, check.Patience, "three reports", func() bool { return len(reports) >= len(c.nodes) })
	for _, n := range c.nodes {
		if files := <-reports; len(files) > 0 {
			t.Errorf("a voter reported the erasure while %v had the content", files)
		}
		c.checkAttachment(n, later.Index, "a later reason")
	}
}

// unsyncableState has an erasure that it cannot make durable.
type unsyncableState struct{ StateMachine }

func (unsyncableState) Sync() error { return errCrash }

func (unsyncableState) Erasures(int64) ([]entry.Erasure, error) {
	return []entry.Erasure{{Index: 7, Session: "s"}}, nil
}

// If a crash lost the erasure but not the record that it is done, the restored attachments would stay.
func TestErasure_RequiresDurableState(t *testing.T) {
	r := &Region{replica: &replica{state: unsyncableState{}}}
	if _, err := r.readDurableErasures(); !errors.Is(err, errCrash) {
		t.Errorf("reading the erasures returned %v, want the error of the sync", err)
	}
}

func TestErasure_IgnoresRepeatedProof(t *testing.T) {
	for _, actionName := range []string{action.AttachmentErase, action.MemoryForget} {
		for _, repeated := range []bool{false, true} {
			receipt := fsm.Receipt{Action: actionName, HasEntry: true, Index: 7, Repeated: repeated}
			receipt.Record = "a memory"

			r := &Region{maintenanceCh: make(chan struct{}, 1)}
			r.scheduleErasures([]fsm.Receipt{receipt})

			if started := r.erasure.fromEntry.Load() != 0; started == repeated {
				t.Errorf("%s, repeated: %t, started an erasure: %t", actionName, repeated, started)
			}
		}
	}
}

func TestErasure_StaysScheduledAfterFailure(t *testing.T) {
	var messages []string
	r := &Region{replica: &replica{state: unsyncableState{}}}
	r.cfg.Logger = slog.New(callbackHandler{slog.DiscardHandler, func(m string) { messages = append(messages, m) }})
	r.scheduleErasureFrom(7)
	r.runScheduledErasures()

	// A shutdown is not worth an error in the log.
	r.replica.state = nil
	r.runScheduledErasures()
	r.releaseStagedAttachments()

	from := r.erasure.fromEntry.Load()
	if from != 7 || len(messages) != 1 || !strings.Contains(messages[0], "may still be on this disk") {
		t.Errorf("scheduled from entry %d, and logged %q; want entry 7, and one warning", from, messages)
	}
}

func TestErasure_MergesUnreadReports(t *testing.T) {
	r := &Region{}
	r.erasure.reports = make(chan erasureReport, 1)
	for _, r.erasure.latestEntry = range []int64{7, 9} {
		r.erasure.overwritten = 2
		r.queueErasureReport()
	}

	if got := <-r.erasure.reports; got != (erasureReport{entry: 9, overwritten: 4}) {
		t.Errorf("the report is %+v, want 4 attachments up to entry 9", got)
	}
}

func TestErasure_IsNotCompleteWhileRepairHasKeptTexts(t *testing.T) {
	check.E2E(t)

	reports := make(chan string, 16)
	c := newRealCluster(t, withLongLog, func(n *realNode, cfg *Config) {
		plantFiles(t, n.dataDir, map[string]string{KeptPrefix + "1/attachments/00000001": "a text"})
		cfg.Logger = slog.New(callbackHandler{slog.DiscardHandler, func(message string) {
			if strings.HasPrefix(message, "erasure is complete") || strings.HasPrefix(message, "erased texts may") {
				reports <- message
			}
		}})
	})

	leader := c.awaitLeader()
	c.mustOpenSessionWithReason(leader, c.fed.Agent("agent-1", 0), "s", "a text")
	operator := c.fed.Operator("a", time.Now().UnixMilli())
	c.mustAccept(leader, operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "session": "s"}, ""))

	check.Eventually(t, check.Patience, "a report", func() bool { return len(reports) > 0 })
	if report := <-reports; !strings.Contains(report, "a repair has kept") {
		t.Errorf("the voter logged %q, want a warning", report)
	}
}
