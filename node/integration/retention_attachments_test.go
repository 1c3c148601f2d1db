package integration_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// attachmentVoter keeps two days, and gets proofs with attachments.
type attachmentVoter struct {
	voter
	client *client.Client
}

func startAttachmentVoter(t *testing.T) attachmentVoter {
	t.Helper()
	v := startVoter(t, func(cfg *node.Config) {
		withRetention(2, retention.NoArchive)(cfg)

		// Attachments stay while Raft's log names them. A real day has more entries than that log.
		cfg.Raft.SnapshotEntries = 4
		cfg.Raft.TrailingEntries = 4
	})

	c, err := client.New(client.Config{URLs: []string{v.URL}})
	v.must(err)
	t.Cleanup(c.Close)
	return attachmentVoter{v, c}
}

func (v attachmentVoter) mustAccept(submissions ...[]byte) (receipts []*outcome.Receipt) {
	v.t.Helper()
	results, err := v.client.SubmitAll(v.t.Context(), submissions)
	v.must(err)

	for _, result := range results {
		if result.Receipt == nil || result.Receipt.Err() != nil {
			v.t.Fatalf("a proof was not accepted: %+v, %+v", result, result.Receipt)
		}
		receipts = append(receipts, result.Receipt)
	}
	return receipts
}

func (v attachmentVoter) mustSubmit(sender *fsmtest.Sender, name string, data map[string]any, attachments ...attachment.Attachment) string {
	v.t.Helper()
	data["region"] = "a"
	return v.mustAccept(attachment.Join(sender.Sign(name, data, "").Canonical(), attachments))[0].Digest
}

func (v attachmentVoter) newAttachment(words string) (attachment.Attachment, map[string]any) {
	text := attachment.Attachment{Text: words}
	digest, err := text.Digest()
	v.must(err)
	return text, digest.Fields()
}

func (v attachmentVoter) storeMemory(agent *fsmtest.Sender, words string) (id string) {
	v.t.Helper()
	text, digest := v.newAttachment(words)
	return v.mustSubmit(agent, action.MemoryStore, map[string]any{"scope": "person", "text": digest}, text)
}

// submitCalls makes calls with an attachment, each in a session of its own.
func (v attachmentVoter) submitCalls(count int, words string) {
	v.t.Helper()
	agent := v.Agent()
	proofs := make([][]byte, count)
	for i := range proofs {
		data := map[string]any{"region": "a", "session": fmt.Sprint(agent.AgentID, "-", i)}
		proofs[i] = agent.Sign(action.SessionOpen, data, "").Canonical()
	}

	text, digest := v.newAttachment(words)
	for i, opened := range v.mustAccept(proofs...) {
		data := fsmtest.Transition(opened.Session, "computing", "tool", "Bash", "effects", []any{},
			"input", map[string]any{"command": fmt.Sprint("make part", *opened.Index)},
			"meta", map[string]any{"description": digest})
		step := agent.Sign(action.SessionTransition, data, opened.Head)
		proofs[i] = attachment.Join(step.Canonical(), []attachment.Attachment{text})
	}
	v.mustAccept(proofs...)
}

// measureDataDir returns the bytes below each name in the data directory, and under "" their sum.
func (v attachmentVoter) measureDataDir() map[string]int64 {
	v.t.Helper()
	v.must(v.Down()) // so that no file is half packed or cut

	sizes := map[string]int64{}
	v.must(fs.WalkDir(os.DirFS(v.DataDir()), ".", func(path string, file fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := file.Info()
		if err == nil {
			top, _, _ := strings.Cut(path, "/")
			sizes[top] += info.Size()
			sizes[""] += info.Size()
		}
		return err
	}))

	v.must(v.Up(v.t.Context()))
	return sizes
}

func TestRetention_BoundsAttachmentsAndCallIndex(t *testing.T) {
	v := startAttachmentVoter(t)
	v.storeMemory(v.Agent(), "a fact that outlives all periods")

	// A period has the two days of history, today, and the day of the older snapshot.
	const period, calls = 4, 60
	var second map[string]int64
	for day := 1; day <= 5*period; day++ {
		v.advanceDays(tileWidth/2 - 2*calls)
		for range 4 {
			v.submitCalls(calls/4, strings.Repeat("some words ", 400))
		}

		check.Eventually(t, check.Patience, "a search finds the day's calls", func() bool {
			found, err := v.client.Calls("").List(t.Context(), wire.CallQuery{Text: "make part*", Limit: calls})
			return err == nil && found.Behind == nil && len(found.Calls) == calls
		})
		if day == 2*period {
			second = v.measureDataDir()
		}
	}

	fifth := v.measureDataDir()
	t.Logf("after the second period: %v\nafter the fifth: %v", second, fifth)
	for _, part := range []string{"", "attachments", datadir.FileCallIndex} {
		if second[part] == 0 || fifth[part] > second[part]*11/10 {
			t.Errorf("%q grew from %d to %d bytes, want at most 10 %%", part, second[part], fifth[part])
		}
	}
}

func TestRetention_KeepsPermanentRecords(t *testing.T) {
	v := startAttachmentVoter(t)
	ctx := t.Context()
	fed := &fsmtest.Federation{Document: v.Document}
	operator := fed.Keyholder(v.Operator, v.Clock.Wall().UnixMilli())
	operator.AgentID = client.Operator(v.Operator).AgentID
	ada, revoked, erased := v.Agent(), v.Agent(), v.Agent()

	v.storeMemory(ada, "fact that lasts")
	v.storeMemory(revoked, "fact of a revoked author")
	v.storeMemory(erased, "fact that was erased")
	v.mustSubmit(ada, action.MemoryForget, map[string]any{"memory": v.storeMemory(ada, "fact that was forgotten")})
	v.mustSubmit(operator, action.AgentRevoke, map[string]any{"agent_id": revoked.AgentID})
	v.mustSubmit(operator, action.AttachmentErase, map[string]any{"agent_id": erased.AgentID})
	v.mustSubmit(operator, action.ApprovalGrant,
		map[string]any{"agent_id": ada.AgentID, "call": strings.Repeat("ab", 32), "rule": "uncommitted-work"})
	v.submitCalls(1, "the text of a step")

	next := fed.Next(func(*federation.Document) {})
	adoption := operator.Sign(action.FederationAdopt, next.Adopts(), "")
	adopted, err := v.client.Adopt(ctx, next.Document.Canonical(), adoption.Canonical())
	v.must(err)
	v.must(adopted.Err())

	v.advanceDays(tileWidth)
	v.advanceDays(slices.Repeat([]int{1}, 19)...)
	v.pruneAndExpect("after 20 days", tileWidth, "")

	v.must(v.Down())
	if old, _ := filepath.Glob(filepath.Join(v.DataDir(), "attachments", "00000001*")); len(old) > 0 {
		t.Fatalf("%s is left, want the first attachments pruned", old)
	}
	v.must(errors.Join(
		os.Remove(filepath.Join(v.DataDir(), datadir.FileCallIndex)), os.Remove(filepath.Join(v.DataDir(), datadir.FileMemory))))
	v.must(v.Up(ctx))

	var memories []wire.Memory
	check.Eventually(t, check.Patience, "the index of memories is rebuilt", func() bool {
		memories, err = v.client.Recall(ctx, wire.MemoryQuery{Query: "fact"}, nil)
		return err != nil || len(memories) > 0
	})
	if err != nil || len(memories) != 1 || memories[0].Text != "fact that lasts" {
		t.Errorf("the memories are %+v (%v), want only the one that lasts", memories, err)
	}

	standing, err := v.client.Approvals(ctx, ada.AgentID)
	if err != nil || len(standing.Approvals) != 1 || standing.Approvals[0].Rule != "uncommitted-work" {
		t.Errorf("the approvals are %+v (%v), want the standing one", standing, err)
	}

	bundle, err := v.client.Bundle(ctx, fmt.Sprint(tileWidth), true)
	v.must(err)
	if found := certificate.VerifyBundle(bundle, v.Document); !found.Valid() {
		t.Errorf("the first document does not verify a bundle: %+v", found)
	}
	if version := v.joinWorkstation().Finder.Document().Version; version != next.Document.Version {
		t.Errorf("a new workstation finds document %d, want %d", version, next.Document.Version)
	}
}

// joinWorkstation uses a line that names the first document.
func (v attachmentVoter) joinWorkstation() *connect.Enrollment {
	v.t.Helper()
	line, err := v.Invite(v.t.Context(), grant.Invite{Name: "bob", Role: grant.Workstation})
	v.must(err)

	key := fsmtest.Key("workstation")
	host, err := p2p.NewHost(p2p.Config{Key: key})
	v.must(err)
	defer host.Close()

	admission, err := connect.Redeem(v.t.Context(), host, line, grant.Invitee{Key: key})
	v.must(err)
	return admission
}
