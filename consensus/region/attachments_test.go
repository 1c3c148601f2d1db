package region

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

// filesWith lists the files of a home that contain a text, as somebody who reads the disk would find it.
func filesWith(t *testing.T, home, text string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(home, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || err == nil && d.IsDir() {
			return nil
		}

		b, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the file was removed in the meantime
		}
		if bytes.Contains(b, []byte(text)) {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// submitWith commits a proof with its own session and a detached reason.
func (c *realRegion) submitWith(n *realNode, agent *fsmtest.Sender, session, reason string) fsm.Receipt {
	c.t.Helper()
	proof, text := c.signWith(agent, session, reason)
	return c.commit(n, proof, text)
}

func (c *realRegion) signWith(agent *fsmtest.Sender, session, reason string) (*pci.Envelope, attachment.Attachment) {
	c.t.Helper()
	text := attachment.Attachment{Salt: [32]byte{1}, Text: reason}
	digest, err := text.Digest()
	check.NoError(c.t, err)

	agent.NowMillis = time.Now().UnixMilli()
	data := map[string]any{"region": "a", "session": session, "reason": digest.Fields()}
	return agent.Sign("session.open", data, ""), text
}

// commit commits a proof that must be accepted.
func (c *realRegion) commit(n *realNode, proof *pci.Envelope, texts ...attachment.Attachment) fsm.Receipt {
	c.t.Helper()
	receipt := c.receiptOf(n, proof, texts...)
	if !receipt.Accepted() {
		c.t.Fatalf("refused: %s", receipt.Message())
	}
	return receipt
}

func (c *realRegion) receiptOf(n *realNode, proof *pci.Envelope, texts ...attachment.Attachment) fsm.Receipt {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), check.Patience)
	defer cancel()

	stamp, err := n.current().Stamp(ctx)
	check.NoError(c.t, err)

	var result *fsm.Result
	done := make(chan error, 1)
	command := fsm.EncodeProofs(stamp, [][]byte{proof.Canonical()})
	n.current().Propose(command, []*pci.Envelope{proof}, [][]attachment.Attachment{texts}, func(r *fsm.Result, err error) {
		result = r
		done <- err
	})
	check.NoError(c.t, <-done)
	return result.Receipts[0]
}

// TestErasedTextsLeaveEveryDisk checks that no file of any voter has an erased text. Some voters were down at the time,
// and got the log or a snapshot later. All ledgers must stay valid.
func TestErasedTextsLeaveEveryDisk(t *testing.T) {
	check.E2E(t)

	c := newReal(t)
	agent, operator := c.fed.Agent("agent-1", time.Now().UnixMilli()), c.fed.Operator("a", time.Now().UnixMilli())
	l := c.leader()
	const secret, kept, later = "the customer is called Ada Lovelace", "this may be known", "written while one was away"
	secretProof, secretText := c.signWith(agent, "s-secret", secret)
	first := c.commit(l, secretProof, secretText)
	second := c.submitWith(l, agent, "s-kept", kept)
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "every voter to have the text", func() bool {
			return len(filesWith(t, n.home, secret)) > 0
		})
	}

	away, behind := c.takeDown(l)
	third := c.submitWith(l, agent, "s-later", later)
	c.commit(l, operator.Sign("attachment.erase", map[string]any{"region": "a", "session": "s-secret"}, ""))
	for _, n := range c.nodes {
		if n != away {
			check.Eventually(t, check.Patience, "the text to leave the disks", func() bool {
				return len(filesWith(t, n.home, secret)) == 0
			})
		}
	}
	if len(filesWith(t, away.home, secret)) == 0 {
		t.Fatal("the voter that is away has no text to erase: the test does not test")
	}
	for i := 0; l.current().Status().SnapshotIndex <= behind+10; i++ { // so that the voter needs a snapshot
		c.submit(l, agent, fmt.Sprintf("s-%d", i))
	}
	if err := c.prepare(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, check.Patience, "the text to leave the disk that was away", func() bool {
		return len(filesWith(t, away.home, secret)) == 0
	})

	// Sending the proof with its text again must not restore the text.
	c.commit(l, secretProof, secretText)
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to hold the same", func() bool {
			return n.current().Status().AppliedIndex == l.current().Status().AppliedIndex
		})
		for entry, want := range map[int64]string{first.Index: "", second.Index: kept, third.Index: later} {
			texts, _, err := n.current().AttachmentsFrom(entry, entry, 1)
			if got := fmt.Sprint(texts); err != nil || (want == "") != (len(texts) == 0) || want != "" && texts[0].Text.Text != want {
				t.Errorf("%s has the texts %s of entry %d, want %q: %v", n.id, got, entry, want, err)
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
		if files := filesWith(t, n.home, secret); len(files) > 0 {
			t.Errorf("the erased text is in %v", files)
		}
		if _, err := verifyReal(t.Context(), filepath.Join(n.home, stateName), nil); err != nil {
			t.Errorf("%s: %v", n.id, err)
		}
	}
}
