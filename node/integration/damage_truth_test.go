package integration_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// erasedMark is in every text that the used region has erased.
const erasedMark = "erased-secret"

// acknowledged is the test's own record of a proof.
type acknowledged struct {
	envelope []byte
	receipt  *outcome.Receipt
	text     string // of its attachment; "" if it has none, or if that is erased
	isCall   bool
}

func (a acknowledged) index() int64 { return *a.receipt.Index }

// usedRegion has the files of a stopped voter and of its backup, which is also its archive, and what they must contain.
type usedRegion struct {
	dataDir, backup fileTree
	unerased        fileTree // the backup before the erasure

	lastExpired int64 // up to this entry, only the archive has the inputs
	document    *federation.Document
	operator    *pci.PrivateKey
	proofs      []acknowledged
}

// regionBuilder records what it submits.
type regionBuilder struct {
	attachmentVoter
	proofs []acknowledged
}

// buildUsedRegion runs a voter for six days. It prunes the first tile, and keeps the second.
func buildUsedRegion(t *testing.T) *usedRegion {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "archive")
	n, err := nodetest.StartWith(t.Context(), nodetest.Options{DaysAgo: 6, Configure: func(cfg *node.Config) {
		withRetention(2, archive)(cfg)
		cfg.Raft.SnapshotEntries = 4 // or Raft's log would repair the damage
		cfg.Raft.TrailingEntries = 4
	}}, fsmtest.ShortHistory)
	check.NoError(t, err)
	defer func() { check.NoError(t, n.Stop()) }()

	b := &regionBuilder{attachmentVoter: attachmentVoter{voter{n, t}, newImpatientClient(t, n.URL)}}
	used := &usedRegion{document: n.Document, operator: n.Operator}
	erased := b.Agent()
	erased.AgentID = "forgotten"

	b.advanceDays(1)
	b.remember(b.Agent(), "a fact that lasts")
	erased.NowMillis = b.Clock.Wall().UnixMilli()
	b.remember(erased, "a fact with an "+erasedMark)
	b.call(erased, 2, erasedMark)
	b.callMany(tileWidth / 2)
	b.backUp(archive)
	used.unerased = readTree(t, archive)
	used.lastExpired = b.proofs[len(b.proofs)-1].index()

	b.advanceDays(1, 1, 1, 1, 1)
	b.callMany(tileWidth / 2)
	b.erase(erased.AgentID)
	b.backUp(archive)
	check.Must(b.Prune(t.Context()))
	b.pruneAndExpect("after six days", tileWidth, "")

	// A restart makes Pebble write a table. The last calls stay in Raft's log.
	b.must(b.Down())
	b.Configure = withRetention(2, archive)
	b.must(b.Up(t.Context()))
	b.call(b.Agent(), 2, "recent")
	b.backUp(archive)
	check.Eventually(t, check.Patience, "the store packs a segment", func() bool {
		return len(check.Must(filepath.Glob(filepath.Join(b.DataDir(), "state", "*.packed")))) > 0
	})
	b.must(b.Down())

	used.dataDir = readTree(t, b.DataDir())
	used.backup = readTree(t, archive)
	used.proofs = b.proofs
	return used
}

func newImpatientClient(t *testing.T, url string) *client.Client {
	t.Helper()
	c := check.Must(client.New(client.Config{URLs: []string{url}, RetriesMax: -1}))
	t.Cleanup(c.Close)
	return c
}

// submit gets proofs accepted, each with the attachment that has its text.
func (b *regionBuilder) submit(proofs ...acknowledged) []acknowledged {
	submissions := make([][]byte, len(proofs))
	for i, proof := range proofs {
		submissions[i] = proof.envelope
		if proof.text != "" {
			submissions[i] = attachment.Join(proof.envelope, []attachment.Attachment{{Text: proof.text}})
		}
	}

	for i, receipt := range b.mustAccept(submissions...) {
		proofs[i].receipt = receipt
		if strings.Contains(proofs[i].text, erasedMark) {
			proofs[i].text = ""
		}
	}
	b.proofs = append(b.proofs, proofs...)
	return proofs
}

func (b *regionBuilder) remember(agent *fsmtest.Sender, text string) {
	_, digest := b.newAttachment(text)
	data := map[string]any{"region": "a", "scope": "person", "text": digest}
	b.submit(acknowledged{envelope: agent.Sign(action.MemoryStore, data, "").Canonical(), text: text})
}

func (b *regionBuilder) erase(agentID string) {
	operator := (&fsmtest.Federation{Document: b.Document}).Keyholder(b.Operator, b.Clock.Wall().UnixMilli())
	operator.AgentID = client.Operator(b.Operator).AgentID
	data := map[string]any{"region": "a", "agent_id": agentID}
	b.submit(acknowledged{envelope: operator.Sign(action.AttachmentErase, data, "").Canonical()})
}

// callMany spreads calls over agents, to stay below their quotas.
func (b *regionBuilder) callMany(count int) {
	const callsPerAgent = 16
	for range count / callsPerAgent {
		b.call(b.Agent(), callsPerAgent, "part")
	}
}

// call makes calls with different inputs, each in a session of its own.
func (b *regionBuilder) call(agent *fsmtest.Sender, count int, word string) {
	proofs := make([]acknowledged, count)
	for i := range proofs {
		data := map[string]any{"region": "a", "session": fmt.Sprint(agent.AgentID, "-", i)}
		proofs[i].envelope = agent.Sign(action.SessionOpen, data, "").Canonical()
	}

	for i, opened := range b.submit(proofs...) {
		text := fmt.Sprintf(`{"command":"make %s-%d"}`, word, opened.index())
		_, digest := b.newAttachment(text)
		data := fsmtest.Transition(opened.receipt.Session, "computing", "tool", "Bash", "input", digest)
		step := agent.Sign(action.SessionTransition, data, opened.receipt.Head)
		proofs[i] = acknowledged{envelope: step.Canonical(), text: text, isCall: true}
	}
	b.submit(proofs...)
}

// examination reads a region, and fails its test on every false answer.
type examination struct {
	*usedRegion
	t      *testing.T
	client *client.Client
	// isLost reports whether the operator was told that a proof's attachment is lost. It may be nil.
	isLost func(acknowledged) bool

	refusals []error
}

// examine returns the errors of the reads that have failed.
func (u *usedRegion) examine(t *testing.T, n *node.Node, isLost func(acknowledged) bool) (refusals []error) {
	t.Helper()
	e := &examination{usedRegion: u, t: t, client: newImpatientClient(t, n.HTTPAddress()), isLost: isLost}
	e.checkAttachmentPages()
	e.checkTiles()

	// Tiles and pages have everything. The other routes are slow for a pruned entry, so they get a sample.
	const stride = 67
	for i, proof := range u.proofs {
		isErasedCall := proof.isCall && proof.text == ""
		isSpecial := isErasedCall || proof.receipt.Action == action.MemoryStore
		if isSpecial || i%stride == 0 || i == len(u.proofs)-1 {
			e.checkReceipt(proof, fmt.Sprint(proof.index()))
			e.checkAttachments(proof)
			e.checkBundle(proof)
			e.checkSession(proof)
		}
	}

	e.checkCallIndex()
	e.checkMemoryIndex()
	return e.refusals
}

// examineReceipts reads each entry that is not pruned by itself. Call it before [usedRegion.examine], because a node
// that a tile has stopped gives no more false answers.
func (u *usedRegion) examineReceipts(t *testing.T, n *node.Node) (refusals []error) {
	t.Helper()
	e := &examination{usedRegion: u, t: t, client: newImpatientClient(t, n.HTTPAddress())}
	for i, proof := range u.proofs {
		id := fmt.Sprint(proof.index())
		if i%2 == 0 {
			id = proof.receipt.Digest
		}
		if proof.index() >= tileWidth && n.Failure() == nil {
			e.checkReceipt(proof, id)
		}
	}
	return e.refusals
}

// isRefused records the error of a read. A node that says that it never had something gives a false answer.
func (e *examination) isRefused(err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	if isProblem && problem.Status == http.StatusNotFound && problem.FirstEntry == 0 {
		e.t.Errorf("false answer: %v", err)
	} else if err != nil {
		e.refusals = append(e.refusals, err)
	}
	return err != nil
}

func (e *examination) checkAttachmentPages() {
	served := map[int64][]string{}
	for next := new(int64(0)); next != nil; {
		page, err := e.client.EntryAttachments(e.t.Context(), *next, "")
		if e.isRefused(err) {
			return
		}

		for _, attached := range page.Attachments {
			served[attached.Index] = append(served[attached.Index], attached.Text)
		}
		next = page.Next
	}

	for _, proof := range e.proofs {
		e.compareAttachments(proof, served[proof.index()], []string{attachment.LossMarker().Text})
	}
}

func (e *examination) checkAttachments(proof acknowledged) {
	attachments, err := e.client.Attachments(e.t.Context(), fmt.Sprint(proof.index()), "")
	if e.isRefused(err) {
		return
	}

	var texts []string
	for _, attached := range attachments {
		texts = append(texts, attached.Text)
	}
	e.compareAttachments(proof, texts, nil)
}

// compareAttachments checks the texts that were served for a proof. ifLost is what the route has for a lost input.
func (e *examination) compareAttachments(proof acknowledged, got, ifLost []string) {
	if proof.text == "" {
		if len(got) > 0 {
			e.t.Errorf("false answer: entry %d has the attachments %q, want none", proof.index(), got)
		}
		return
	}

	// Only the input of a call gets a loss marker.
	if !proof.isCall {
		ifLost = nil
	}
	isKnownLoss := slices.Equal(got, ifLost) && e.isLost != nil && e.isLost(proof)
	if !isKnownLoss && !slices.Equal(got, []string{proof.text}) {
		e.t.Errorf("false answer: entry %d has the attachments %q, want %q", proof.index(), got, proof.text)
	}
}

// checkTiles checks that each entry has its proof, and that the hashes are those of the entries.
func (e *examination) checkTiles() {
	size := e.proofs[len(e.proofs)-1].index() + 1
	for first := int64(0); first < size; first += tileWidth {
		tile := tlog.Tile{H: torchwood.TileHeight, N: first / tileWidth, W: int(min(tileWidth, size-first))}
		hashes, err := e.client.Tile(e.t.Context(), tile, "")
		hasHashes := !e.isRefused(err)

		tile.L = -1
		content, err := e.client.Tile(e.t.Context(), tile, "")
		if e.isRefused(err) {
			continue
		}

		if want := e.checkEntries(first, content); hasHashes && !bytes.Equal(hashes, want) {
			e.t.Errorf("false answer: the hashes of tile %d are not those of its entries", tile.N)
		}
	}
}

// checkEntries checks the content of an entry tile, and returns the hashes of its entries.
func (e *examination) checkEntries(first int64, content []byte) (hashes []byte) {
	var entries [][]byte
	for len(content) > 0 {
		text, rest, err := torchwood.ReadTileEntry(content)
		check.NoError(e.t, err)
		entries = append(entries, text)
		hashes = append(hashes, new(tlog.RecordHash(text))[:]...)
		content = rest
	}

	for _, proof := range e.proofs {
		at := int(proof.index() - first)
		if at >= 0 && at < tileWidth && (at >= len(entries) || !bytes.Contains(entries[at], proof.envelope)) {
			e.t.Errorf("false answer: entry %d does not have its proof", proof.index())
		}
	}
	return hashes
}

func (e *examination) checkReceipt(proof acknowledged, id string) {
	got, err := e.client.Receipt(e.t.Context(), id)
	if e.isRefused(err) {
		return
	}

	want := *proof.receipt
	want.Finality = got.Finality
	if got, want := check.Must(json.Marshal(got)), check.Must(json.Marshal(want)); !bytes.Equal(got, want) {
		e.t.Errorf("false answer: the receipt is %s, want %s", got, want)
	}
}

func (e *examination) checkBundle(proof acknowledged) {
	bundle, err := e.client.Bundle(e.t.Context(), fmt.Sprint(proof.index()), true)
	if e.isRefused(err) {
		return
	}

	if report := certificate.VerifyBundle(bundle, e.document); !report.Valid() {
		e.t.Errorf("false answer: the bundle of entry %d is invalid: %+v", proof.index(), report)
	}
}

func (e *examination) checkSession(proof acknowledged) {
	if !proof.isCall || proof.index() < tileWidth+tileWidth/2 {
		return // the sessions of the first day have expired
	}

	session, err := e.client.Session(e.t.Context(), proof.receipt.Session)
	if !e.isRefused(err) && session.Last.Head != proof.receipt.Head {
		e.t.Errorf("false answer: session %s ends at %+v, want entry %d", session.ID, session.Last, proof.index())
	}
}

// isIndexRefused is [examination.isRefused] for a search. That also fails if its attachments or its node do.
func (e *examination) isIndexRefused(err error) bool {
	if len(e.refusals) == 0 {
		return e.isRefused(err)
	}
	return err != nil
}

func (e *examination) checkCallIndex() {
	ctx := client.AwaitIndex(e.t.Context(), func(wire.IndexLag) {})
	var page *wire.CallPage
	var err error

	// A restored node tells clients to retry until it has indexed a first batch, and this client never retries.
	check.Eventually(e.t, check.Patience, "the restored node answers searches", func() bool {
		page, err = e.client.Calls("").List(ctx, wire.CallQuery{Tool: "Bash", Limit: wire.PageItemsMax})
		return err == nil || !strings.Contains(err.Error(), "is being checked against the ledger")
	})
	if e.isIndexRefused(err) {
		return
	}

	for _, proof := range slices.Backward(e.proofs) {
		if !proof.isCall || proof.index() < page.FirstEntry {
			continue
		}
		if len(page.Calls) == 0 || page.Calls[0].Digest != proof.receipt.Digest {
			e.t.Errorf("false answer: the list of calls lacks entry %d", proof.index())
			return
		}

		call := page.Calls[0]
		page.Calls = page.Calls[1:]
		isTrue := call.Session == proof.receipt.Session && strings.Contains(proof.text, call.Command)
		if !isTrue || (call.Command == "" && call.ArgumentsState == "") {
			e.t.Errorf("false answer: entry %d is listed as %+v", proof.index(), call)
		}
	}
	check.Equal(e.t, len(page.Calls), 0)
}

func (e *examination) checkMemoryIndex() {
	ctx := client.AwaitIndex(e.t.Context(), func(wire.IndexLag) {})
	found, err := e.client.Recall(ctx, wire.MemoryQuery{Query: "fact"}, nil)
	if e.isIndexRefused(err) {
		return
	}

	var got, want []string
	for _, memory := range found {
		got = append(got, memory.Text)
	}
	for _, proof := range e.proofs {
		isLost := e.isLost != nil && e.isLost(proof) && len(got) == 0
		if proof.receipt.Action == action.MemoryStore && proof.text != "" && !isLost {
			want = append(want, proof.text)
		}
	}
	check.Equal(e.t, got, want)
}
