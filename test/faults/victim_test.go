package faults

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	victimProofs  = 10
	victimReady   = 30 * time.Second
	victimSettles = 150 * time.Millisecond // for a checkpoint and the snapshot after it
)

// Prepare creates the data directory of a federation's only voter.
func Prepare(dir string) error { return fsmtest.New(1, 1).WriteDataDir(dir, "a", 0) }

// Acked is a line of [Victim]'s output: an acknowledged proof.
type Acked struct {
	Proof string `json:"proof"` // canonical form, base64
	Index int64  `json:"index"` // of its entry

	Attachment string `json:"attachment,omitempty"` // that the voter must keep
	Erases     string `json:"erases,omitempty"`     // an attachment that must leave the disk
}

func nodeConfig(dataDir string) node.Config {
	return node.Config{
		DataDir: dataDir, Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Raft: region.Config{
			HeartbeatTimeout: 100 * time.Millisecond,
			ElectionTimeout:  100 * time.Millisecond,
			LeaseTimeout:     100 * time.Millisecond,
			SnapshotEntries:  8,
			TrailingEntries:  4,
			SealInterval:     20 * time.Millisecond,
			DiskFreeMin:      -1,
		},
	}
}

func startReadyNode(ctx context.Context, cfg node.Config) (*node.Node, error) {
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, victimReady)
	defer cancel()

	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()

	for {
		if s, err := n.Status(); err == nil && s.Ready {
			return n, nil
		}
		select {
		case <-tick.C:
		case <-n.Failed():
			return nil, errors.Join(n.Failure(), n.Close())
		case <-ctx.Done():
			return nil, errors.Join(errors.New("the node is not ready in time"), n.Close())
		}
	}
}

// Victim runs a node, submits proofs one after another, and writes the acknowledged ones to out.
func Victim(ctx context.Context, dataDir string, out io.Writer) error {
	n, err := startReadyNode(ctx, nodeConfig(dataDir))
	if err != nil {
		return err
	}
	if err := submitAll(ctx, n, json.NewEncoder(out)); err != nil {
		return errors.Join(err, n.Close())
	}

	select {
	case <-time.After(victimSettles):
	case <-n.Failed():
	}
	return errors.Join(n.Failure(), n.Close())
}

func submitAll(ctx context.Context, n *node.Node, out *json.Encoder) error {
	fed := fsmtest.New(1, 1)
	operator := fed.Operator("a", time.Now().UnixMilli())
	agent := fed.Agent("agent-"+uuid.NewString(), operator.NowMillis)
	operator.Follow(n.Document())
	agent.Follow(n.Document())
	fresh := func(d *pci.Draft) {
		d.EnvelopeID = uuid.NewString()
		_, _ = rand.Read(d.Nonce[:]) // never fails
	}
	key := agent.Key.Public()
	proofs := []*pci.Envelope{operator.Sign("agent.register", map[string]any{
		"region": "a", "agent_id": agent.AgentID, "agent_type": agent.AgentType,
		"public_key": fmt.Sprintf("%x", key[:]), "owner": "acme",
	}, "", fresh)}
	attachments := make([]attachment.Attachment, victimProofs) // of each proof; the first and the last have none
	for len(proofs) < victimProofs-1 {
		text := attachment.Attachment{Text: "attachment-" + uuid.NewString()}
		digest, err := text.Digest()
		if err != nil {
			return err
		}

		attachments[len(proofs)] = text
		data := map[string]any{"region": "a", "session": uuid.NewString(), "reason": digest.Fields()}
		proofs = append(proofs, agent.Sign("session.open", data, "", fresh))
	}

	erased := attachments[victimProofs-2]
	erasure := map[string]any{"region": "a", "attachments": []any{fmt.Sprintf("%x", erased.Sum())}}
	proofs = append(proofs, operator.Sign("attachment.erase", erasure, "", fresh))

	for i, p := range proofs {
		acked := Acked{Proof: base64.StdEncoding.EncodeToString(p.Canonical())}
		submission := p.Canonical()
		if attachments[i].Text != "" {
			submission = attachment.Join(submission, attachments[i:i+1])
		}

		// The erased attachment may be gone even if the erasure is never acknowledged.
		if attachments[i] != erased {
			acked.Attachment = attachments[i].Text
		}
		if i == victimProofs-1 {
			acked.Erases = erased.Text
		}

		r, err := submit(ctx, n, submission)
		if err != nil {
			return err
		}

		acked.Index = r.Index
		if err := out.Encode(acked); err != nil {
			return err
		}
	}

	return nil
}

func submit(ctx context.Context, n *node.Node, proof []byte) (fsm.Receipt, error) {
	outcomes, err := n.Submit(ctx, [][]byte{proof})
	if err != nil {
		return fsm.Receipt{}, err
	}
	r := outcomes[0].Receipt
	if outcomes[0].Reject != nil || !r.Accepted() {
		return r, fmt.Errorf("a proof was refused: %+v", outcomes[0])
	}
	return r, nil
}

// Check starts the node again, submits every acknowledged proof again, and runs fsck.
func Check(ctx context.Context, dataDir, scratch string, acked []Acked) error {
	n, err := startReadyNode(ctx, nodeConfig(dataDir))
	if err != nil {
		return fmt.Errorf("start again: %w", err)
	}

	for i, a := range acked {
		proof, err := base64.StdEncoding.DecodeString(a.Proof)
		if err != nil {
			return errors.Join(err, n.Close())
		}

		r, err := submit(ctx, n, proof)
		if err == nil && (!r.Repeated || r.Index != a.Index) {
			err = fmt.Errorf("acknowledged proof %d of %d was entry %d and is entry %d, first receipt given again %v",
				i+1, len(acked), a.Index, r.Index, r.Repeated)
		}
		if err != nil {
			return errors.Join(err, n.Close())
		}
	}

	if err := errors.Join(awaitErasures(ctx, dataDir, acked), n.Close()); err != nil {
		return err
	}
	if err := checkAttachments(dataDir, acked); err != nil {
		return err
	}

	report, err := recovery.Fsck(ctx, dataDir, scratch, func(string, int64, int64) {})
	if err != nil {
		return err
	}
	if report.Entries < int64(len(acked)) {
		return fmt.Errorf("%d entries, and %d proofs were acknowledged", report.Entries, len(acked))
	}
	return nil
}

// awaitErasures waits until no file of a running voter has an erased attachment.
func awaitErasures(ctx context.Context, dataDir string, acked []Acked) error {
	ctx, cancel := context.WithTimeout(ctx, victimReady)
	defer cancel()

	for _, a := range acked {
		for a.Erases != "" && isOnDisk(dataDir, a.Erases) {
			if periodic.Sleep(ctx, 20*time.Millisecond) != nil {
				return fmt.Errorf("the erased %s is still on the disk", a.Erases)
			}
		}
	}
	return nil
}

// isOnDisk reports whether a file below dir may have a text. That includes a file that was renamed during the search.
func isOnDisk(dir, text string) (found bool) {
	err := filepath.WalkDir(dir, func(path string, file fs.DirEntry, err error) error {
		if err != nil || !file.Type().IsRegular() {
			return err
		}

		content, err := os.ReadFile(path)
		found = found || bytes.Contains(content, []byte(text))
		return err
	})
	return found || err != nil
}

// checkAttachments checks that a stopped voter has each acknowledged attachment exactly once.
func checkAttachments(dataDir string, acked []Acked) error {
	stored, err := attachmentstore.ReadStopped(filepath.Join(dataDir, "attachments"), nil)
	if err != nil {
		return err
	}

	for _, a := range acked {
		if a.Attachment == "" {
			continue
		}

		found, _, err := stored.ReadRange(a.Index, a.Index, 1)
		if err != nil {
			return err
		}
		if len(found) != 1 || found[0].Attachment.Text != a.Attachment {
			return fmt.Errorf("entry %d has the attachments %v, want only %s", a.Index, found, a.Attachment)
		}
	}
	return nil
}

// readAcked reads the output of [Victim]. The last line may be incomplete.
func readAcked(out io.Reader) (list []Acked, err error) {
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var a Acked
		if json.Unmarshal(lines.Bytes(), &a) == nil && a.Proof != "" {
			list = append(list, a)
		}
	}
	return list, lines.Err()
}

// TestCheck_DetectsLostProof checks that Check accepts the proofs that a node acknowledged, and rejects others.
func TestCheck_DetectsLostProof(t *testing.T) {
	check.E2E(t)

	dataDir := filepath.Join(t.TempDir(), "home")
	if err := Prepare(dataDir); err != nil {
		t.Fatal(err)
	}

	run := func(dataDir string) []Acked {
		var out bytes.Buffer
		if err := Victim(t.Context(), dataDir, &out); err != nil {
			t.Fatal(err)
		}
		acked, err := readAcked(&out)
		if err != nil || len(acked) != victimProofs {
			t.Fatalf("%d proofs were acknowledged: %v", len(acked), err)
		}
		return acked
	}

	acked := run(dataDir)
	if err := Check(t.Context(), dataDir, t.TempDir(), acked); err != nil {
		t.Fatal(err)
	}

	moved := append([]Acked(nil), acked...)
	moved[3].Index++
	if err := Check(t.Context(), dataDir, t.TempDir(), moved); err == nil {
		t.Error("a proof that is another entry now was not found out")
	}

	other := filepath.Join(t.TempDir(), "home")
	if err := Prepare(other); err != nil {
		t.Fatal(err)
	}

	lost := append(append([]Acked(nil), acked...), run(other)...)
	if err := Check(t.Context(), dataDir, t.TempDir(), lost); err == nil {
		t.Error("proofs that are not there were not found out")
	}
}
