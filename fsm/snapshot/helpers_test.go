package snapshot

import (
	"bytes"
	"cmp"
	"fmt"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func ignoreProgress(string, int64, int64) {}

func newStore() *store.Memory { return store.NewMemory(fsm.Series()...) }

// origin is a single-voter region from which the tests take snapshots.
type origin struct {
	*fsm.Machine
	t               testing.TB
	st              *store.Memory
	cfg             fsm.Config // with the first document
	fed             *fsmtest.Federation
	agent, operator *fsmtest.Sender
	dir             *Dir
	now             int64
	index           uint64
	heads           map[string]string // by session
	steps           map[string]int
}

func newOrigin(t testing.TB) *origin {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Lenient, fsmtest.Market, fsmtest.ShortHistory)
	versions := append(fsm.KnownStateVersions(), fsm.StateVersion{Number: fsm.LatestStateVersion + 1})
	o := &origin{
		t: t, st: newStore(), fed: fed, dir: NewDir(t.TempDir()), now: 20_000 * fsmtest.DayMillis,
		cfg:   fsm.Config{Region: "a", Own: fed.Document, StateVersions: versions},
		agent: fed.Agent("alice", 0), operator: fed.Operator("a", 0),
		heads: map[string]string{}, steps: map[string]int{},
	}
	o.restart()
	o.apply(fsm.EncodeGenesis(o.now, fed.Document.Canonical()))
	return o
}

// newOriginWithHistory returns a region whose horizon is beyond the first tile. Before it are a new document, a new state version
// and an erasure. Sessions end before it, cross it, fork after it, and reuse an expired id. A call opens one
// on each side of it, and the agent has a violation on record.
func newOriginWithHistory(t testing.TB) *origin {
	o := newOrigin(t)
	o.advanceSession("expired", 3)
	o.submitCall("early")
	o.advanceSession("reused", 70)
	o.advanceSession("long", 170)
	o.submit(o.operator, action.AttachmentErase, map[string]any{"region": "a", "session": "expired"}, "")
	o.adoptNextDocument()
	o.apply(fsm.EncodeRaiseVersion(o.now, fsm.LatestStateVersion+1, "test"))
	o.advanceSession("reused", 20)

	for range 4 {
		o.advanceDay()
		o.advanceSession("long", 8)
		o.submitCall("early", "previous", "done")
	}

	fork := o.heads["long"]
	branch := o.submit(o.agent, action.SessionBranch, map[string]any{"session": "long", "name": "b"}, fork)
	o.advanceSession("long", 1)
	o.heads["long"] = branch
	o.steps["long"] = 0

	delete(o.heads, "reused")
	o.advanceSession("reused", 2)
	o.submitCall("late", "tier", "nano")
	o.submitCall("late", "previous", "failed")
	o.certify()
	return o
}

func (o *origin) restart() {
	var err error
	o.Machine, err = fsm.Open(o.st, o.cfg)
	check.NoError(o.t, err)
}

func (o *origin) ledgerView() ledger.View { return ledger.View{Reader: o.st} }

func (o *origin) apply(command []byte) fsm.Result {
	o.t.Helper()
	o.index++
	results, err := o.Apply([]fsm.Command{{Index: o.index, Term: 1, Data: command}})
	check.NoError(o.t, err)
	for _, r := range results[0].Receipts {
		if !r.Accepted() {
			o.t.Fatalf("%s was denied: %s", r.Action, r.Message())
		}
	}
	return results[0]
}

func (o *origin) sign(by *fsmtest.Sender, name string, data map[string]any, head string) *pci.Envelope {
	by.NowMillis = o.now
	by.Follow(o.fed.Document)
	return by.Sign(name, data, head)
}

func (o *origin) submit(by *fsmtest.Sender, name string, data map[string]any, head string) (newHead string) {
	o.t.Helper()
	return o.apply(fsm.EncodeProofs(o.now, [][]byte{o.sign(by, name, data, head).Canonical()})).Receipts[0].Head
}

// advanceSession takes steps in a session, which it opens if necessary.
func (o *origin) advanceSession(id string, steps int) {
	o.t.Helper()
	if o.heads[id] == "" {
		o.heads[id] = o.submit(o.agent, action.SessionOpen, map[string]any{"region": "a", "session": id}, "")
		o.steps[id] = 0
	}

	round := []string{"active", "computing", "validated", "committed"}
	for range steps {
		data := fsmtest.Transition(id, round[o.steps[id]%len(round)], "input", fmt.Sprint(o.index))
		o.heads[id] = o.submit(o.agent, action.SessionTransition, data, o.heads[id])
		o.steps[id]++
	}
}

// submitCall makes an analyzed tool call, which opens its session if necessary. It reports a denial, which costs reputation.
func (o *origin) submitCall(id string, more ...any) {
	o.t.Helper()
	data := fsmtest.Transition(id, "computing", more...)
	data["region"] = "a"
	data["meta"] = map[string]any{"verdict": outcome.VerdictDenied}
	head := cmp.Or(o.heads[id], fmt.Sprintf("%x", o.fed.Document.Digest()))
	proof := o.sign(o.agent, action.SessionTransition, data, head)

	analysis := &outcome.Analysis{Policy: o.Policy().ID, Effects: []effect.Effect{effect.UnknownProgram()}}
	o.heads[id] = o.apply(fsm.EncodeProofs(o.now, [][]byte{proof.Canonical()}, analysis)).Receipts[0].Head
}

func (o *origin) adoptNextDocument() {
	next := o.fed.Next(func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute++ })
	proof := o.sign(o.operator, action.FederationAdopt, next.Adopts(), "")
	o.apply(fsm.EncodeAdopt(o.now, proof.Canonical(), next.Document.Canonical()))
	o.fed = next
}

// certify certifies all entries, and updates the snapshot directory.
func (o *origin) certify() []Info {
	if unsigned := o.apply(fsm.EncodeSeal()).Checkpoint; unsigned != nil {
		o.apply(o.fed.Certify(unsigned))
	}
	list, err := o.dir.Update(o.t.Context(), o)
	check.NoError(o.t, err)
	return list
}

func (o *origin) advanceDay() {
	o.certify()
	o.now += fsmtest.DayMillis
}

func (o *origin) snapshotFile() []byte {
	var file bytes.Buffer
	check.NoError(o.t, fsm.WithView(o, func(v *fsm.View) error { return Write(o.t.Context(), &file, v) }))
	return file.Bytes()
}

// importInto imports a file with the origin's entries.
func (o *origin) importInto(st store.Store, cfg fsm.Config, file []byte) error {
	imp, err := Import(o.t.Context(), st, cfg, bytes.NewReader(file))
	if err != nil {
		return err
	}
	return Feed(o.t.Context(), imp, o.ledgerView(), ignoreProgress)
}

// requireEqual compares an imported store with the origin's, record by record.
func (o *origin) requireEqual(imported *store.Memory) {
	o.t.Helper()
	check.NoError(o.t, fsm.Check(o.t.Context(), imported, o.cfg, ignoreProgress))
	_, err := fsm.Rederive(o.t.Context(), o.st, imported, o.cfg, ignoreProgress)
	check.NoError(o.t, err)
}

type frame struct {
	kind       byte
	key, value []byte
}

// decodeFrames returns the frames of a file without the last one.
func decodeFrames(t testing.TB, file []byte) (frames []frame) {
	for r := newFrameReader(bytes.NewReader(file)); ; {
		check.NoError(t, r.readFrame())
		if r.kind == frameEnd {
			return frames
		}
		frames = append(frames, frame{r.kind, r.key, r.value})
	}
}

// encodeFrames returns a file with a correct checksum, as a forger would make it.
func encodeFrames(t testing.TB, frames []frame) []byte {
	var file bytes.Buffer
	w := newFrameWriter(&file)
	for _, f := range frames {
		check.NoError(t, w.writeFrame(f.kind, f.key, f.value))
	}
	check.NoError(t, w.finish())
	return file.Bytes()
}

// limitedStore fails with ENOSPC after a number of commits. The earlier commits are also what a power failure may
// leave.
type limitedStore struct {
	*store.Memory
	commitsLeft  int
	largestBytes int // of the values of a commit
}

func (d *limitedStore) Commit(writes []store.Write) error {
	if d.commitsLeft == 0 {
		return syscall.ENOSPC
	}
	d.commitsLeft--

	size := 0
	for _, w := range writes {
		size += len(w.Value)
	}
	d.largestBytes = max(d.largestBytes, size)
	return d.Memory.Commit(writes)
}
