package recovery

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	agedDays   = 5
	erasedText = "Ada lives in Example Street"
)

// prunedFederation has four regions of one voter. Region a has pruned, and archives its ledger.
type prunedFederation struct {
	t       *testing.T
	fed     *fsmtest.Federation
	clock   *nodetest.Clock
	archive backup.Dir
	dirs    map[string]string
	keeps   map[string]retention.Keep  // of the regions that prune
	nodes   map[string]*node.Node      // those that run
	senders map[string]*fsmtest.Sender // the agent, and the operator of each region
	proofs  int
}

func (f *prunedFederation) start(name string) {
	cfg := node.Config{
		DataDir: f.dirs[name],
		Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
		HTTP:    "127.0.0.1:0",
		Join:    f.addresses(),
		Env:     f.clock,
		Keep:    retention.All,
	}
	cfg.API.Open = true
	cfg.Raft.HeartbeatTimeout = 100 * time.Millisecond
	cfg.Raft.ElectionTimeout = 100 * time.Millisecond
	cfg.Raft.LeaseTimeout = 50 * time.Millisecond
	cfg.Raft.SealInterval = 100 * time.Millisecond
	if keep, prunes := f.keeps[name]; prunes {
		cfg.Keep = keep
		cfg.Archive = retention.NoArchive
	}
	if name == "a" {
		cfg.Archive = string(f.archive)
	}

	started, err := node.Start(f.t.Context(), cfg)
	check.NoError(f.t, err)
	f.nodes[name] = started
	check.NoError(f.t, node.AwaitReady(f.t.Context(), started))
}

func (f *prunedFederation) stop(name string) {
	check.NoError(f.t, f.nodes[name].Close())
	delete(f.nodes, name)
}

func (f *prunedFederation) addresses() (all []string) {
	for _, running := range f.nodes {
		all = append(all, running.Addresses()[0])
	}
	return all
}

func (f *prunedFederation) agent() *fsmtest.Sender { return f.refreshSender(f.senders["alice"]) }

func (f *prunedFederation) operator(region string) *fsmtest.Sender {
	return f.refreshSender(f.senders[region])
}

// refreshSender gives a sender the present time and document. A new sender would repeat its nonces.
func (f *prunedFederation) refreshSender(sender *fsmtest.Sender) *fsmtest.Sender {
	sender.NowMillis = f.clock.Wall().UnixMilli()
	sender.Follow(f.fed.Document)
	return sender
}

// submit signs a proof again until it is accepted, because a leader refuses proofs just after its clock has leaped.
func (f *prunedFederation) submit(region string, sign func() []byte) (index int64) {
	f.t.Helper()
	var last any
	accepted := check.Within(check.Patience, func() bool {
		results, err := f.nodes[region].Submit(f.t.Context(), [][]byte{sign()})
		last = fmt.Sprint(results, err)
		if err != nil || results[0].Reject != nil {
			return false
		}
		index = results[0].Receipt.Index
		return results[0].Receipt.Accepted()
	})
	if !accepted {
		f.t.Fatalf("region %s does not accept a proof: %v", region, last)
	}
	return index
}

func (f *prunedFederation) submitAsOperator(region, name string, data map[string]any) (index int64) {
	f.t.Helper()
	return f.submit(region, func() []byte {
		return f.operator(region).Sign(name, data, "").Canonical()
	})
}

// openSessions appends entries to the ledger of a, waits until they are attested, and returns its size.
func (f *prunedFederation) openSessions(count int) (size int64) {
	f.t.Helper()
	for range count {
		size = 1 + f.submit("a", func() []byte {
			f.proofs++
			data := map[string]any{"region": "a", "session": fmt.Sprint("s", f.proofs)}
			return f.agent().Sign(action.SessionOpen, data, "").Canonical()
		})
	}

	check.Eventually(f.t, check.Patience, "a is attested, and the other regions know it", func() bool {
		for name, running := range f.nodes {
			status, err := running.Status()
			if err != nil || (name == "a" && status.Attestation.Attested < size) {
				return false
			}
			if name != "a" && (status.Regions[0].Attested < size || status.Regions[0].Size < size) {
				return false
			}
		}
		return true
	})
	return size
}

func (f *prunedFederation) client() *client.Client {
	source, err := client.New(client.Config{URLs: []string{f.nodes["a"].HTTPAddress()}})
	check.NoError(f.t, err)
	f.t.Cleanup(source.Close)
	return source
}

func (f *prunedFederation) backUp() {
	f.t.Helper()
	_, err := backup.Run(f.t.Context(), backup.Config{Source: f.client(), Dir: f.archive})
	check.NoError(f.t, err)
}

// restore replaces the data directory of a with one from the archive's latest snapshot.
func (f *prunedFederation) restore() {
	f.dirs["a"] = filepath.Join(f.t.TempDir(), "a-2")
	check.NoError(f.t, setup.NewReadReplica(f.fed.Document, f.fed.Operators["a"].Public(), f.dirs["a"]))

	options := RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(err error) { f.t.Error(err) }}
	from := Backup{RestoreOptions: options, Dir: f.archive, Source: f.archive, FromSnapshot: true}
	restored, err := Restore(f.t.Context(), f.dirs["a"], from)
	if err != nil || restored.First == 0 {
		f.t.Fatalf("the restore gives %+v, %v; want one from a snapshot", restored, err)
	}
}

// fetch runs [FetchAttested]. If approver is not "", an operator of that region approves when it is asked to.
func (f *prunedFederation) fetch(approver string) (FetchReport, error) {
	dir, err := datadir.Lock(f.dirs["a"])
	check.NoError(f.t, err)
	defer func() { check.NoError(f.t, dir.Unlock()) }()

	cfg := FetchConfig{
		DataDir:  dir,
		StoreDir: dir.Path(datadir.DirFollow),
		Operator: f.fed.Operators["a"],
		Join:     f.addresses(),
	}
	if approver != "" {
		cfg.Wait = check.Patience
		cfg.Notef = f.approveWhenPrompted(approver)
	}
	return FetchAttested(f.t.Context(), cfg)
}

// approveWhenPrompted returns a Notef with which an operator of a region approves when the recovery first asks for
// that.
func (f *prunedFederation) approveWhenPrompted(region string) func(string, ...any) {
	approved := false
	return func(format string, args ...any) {
		if note := fmt.Sprintf(format, args...); strings.Contains(note, "Ask an operator of one of those regions") && !approved {
			f.approve(region, note)
			approved = true
		}
	}
}

// approve accepts the pending request whose fingerprint a note of the recovery names.
func (f *prunedFederation) approve(region, note string) {
	requests := f.nodes[region].AccessRequests(f.t.Context(), "").Requests
	if len(requests) != 1 || !strings.Contains(note, requests[0].Fingerprint) {
		f.t.Fatalf("region %s has the pending requests %+v, want the one in %q", region, requests, note)
	}

	item := grant.Item{
		Role:        grant.Role(requests[0].Role),
		Key:         check.Must(federation.ParseKey(requests[0].Key)),
		Owner:       requests[0].Owner,
		ValidMillis: grant.RecoveryMillis,
	}
	f.submitAsOperator(region, action.AccessGrant, grant.Batch{Add: []grant.Item{item}}.Data(f.fed.Document, region))
}

// adopt lets the operators of some regions approve a document, and waits until all running nodes have it.
func (f *prunedFederation) adopt(next *federation.Document, regions ...string) {
	f.t.Helper()
	for _, name := range regions {
		data := map[string]any{"region": name, "version": next.Version, "digest": fmt.Sprintf("%x", next.Digest())}
		data[entry.FieldDropsUpTo] = 1 << 20 // any loss
		proof := f.operator(name).Sign(action.FederationApprove, data, "")
		result, err := f.nodes[name].Adopt(f.t.Context(), proof.Canonical(), next.Canonical())
		if err != nil || result.Reject != nil || !result.Receipt.Accepted() {
			f.t.Fatalf("the approval in %s gives %+v, %v", name, result, err)
		}
	}

	for name, running := range f.nodes {
		check.Eventually(f.t, check.Patience, name+" adopts the document", func() bool {
			return running.Document().Version == next.Version
		})
	}
	f.fed.Document = next
}

func (f *prunedFederation) config() Config {
	return Config{DataDir: f.dirs["a"], Backup: f.archive, Operator: f.fed.Operators["a"], Join: f.addresses()}
}

// recoverAndReadmit continues region a from its data directory, as its next generation.
func (f *prunedFederation) recoverAndReadmit() {
	recovery, err := Open(f.t.Context(), f.config())
	check.NoError(f.t, err)
	check.NoError(f.t, recovery.Commit(f.t.Context()), recovery.Close())
	f.start("a")
	generation := check.Must(f.nodes["a"].Status()).Recovery.Generation

	check.Eventually(f.t, check.Patience, "region b has the request", func() bool {
		return len(f.nodes["b"].RequestedDocuments()) > 0
	})
	next := f.nodes["b"].RequestedDocuments()[0]

	// The node's next round is a minute away after this one, and new voters must not wait that long for a snapshot.
	check.Eventually(f.t, check.Patience, "a has finished its first round of pruning", func() bool {
		_, err := os.Stat(filepath.Join(f.dirs["a"], datadir.FileRetention))
		return err == nil
	})
	f.adopt(next, "b", "c", "d")
	f.submitAsOperator("a", action.RegionReopen, map[string]any{"region": "a", "generation": generation})
	f.openSessions(1)

	snapshots := snapshot.NewDir(snapshot.PathOf(filepath.Join(f.dirs["a"], datadir.DirState)))
	began := time.Now()
	check.Eventually(f.t, check.Patience, "a has a snapshot under its new keys", func() bool {
		list, _ := snapshots.List()
		return len(list) > 0 && list[len(list)-1].Document == next.Version
	})
	if took := time.Since(began); check.TooSlow(took, 15*time.Second) {
		f.t.Errorf("the snapshot took %v, so it has waited for the next round of pruning", took)
	}
}

// wantWorking checks that all regions attest a new entry, that a pruned one has a bundle, and that backups continue.
func (f *prunedFederation) wantWorking() {
	f.t.Helper()
	f.openSessions(1)

	bundle, err := f.client().Bundle(f.t.Context(), "2", true)
	check.NoError(f.t, err)
	_, err = check.Must(verify.NewTrust(f.fed.Document.Canonical(), "")).Verify(bundle)
	check.NoError(f.t, err)

	f.backUp()
	f.wantValidArchive()

	// The new mirrors have started from a snapshot, and the old ones are still there.
	for _, name := range []string{"b", "c", "d"} {
		f.nodes[name].Prune(f.t.Context())
		stores := check.Must(filepath.Glob(filepath.Join(f.dirs[name], datadir.DirSetAside, "a@*")))
		if len(stores) == 0 {
			f.t.Errorf("region %s has not kept its old mirror of a", name)
		}
		check.NoError(f.t, f.nodes[name].ReadMirror("a", func(v *fsm.View) error {
			if first, err := v.Ledger().First(); err != nil || first == 0 {
				return fmt.Errorf("the new mirror in %s begins at entry %d (%w), want a snapshot", name, first, err)
			}
			return nil
		}))
	}
}

func (f *prunedFederation) wantValidArchive() {
	f.t.Helper()
	_, _, err := Audit(f.t.Context(), "", audit.Config{Source: f.archive})
	check.NoError(f.t, err)
}

// newPrunedFederation returns a federation whose clock is behind by the time that the test lets pass. A recovery
// signs with the real time.
func newPrunedFederation(t *testing.T, timeLeft time.Duration) *prunedFederation {
	f := &prunedFederation{
		t:       t,
		fed:     fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory),
		clock:   &nodetest.Clock{Env: node.OSEnv()},
		archive: backup.Dir(t.TempDir()),
		dirs:    map[string]string{},
		keeps:   map[string]retention.Keep{"a": 2},
		nodes:   map[string]*node.Node{},
	}
	f.clock.Advance(-agedDays*nodetest.Day - timeLeft)
	f.senders = map[string]*fsmtest.Sender{"alice": f.fed.Agent("alice", 0)}
	for _, name := range f.fed.Document.RegionNames() {
		f.senders[name] = f.fed.Operator(name, 0)
		f.dirs[name] = f.fed.DataDir(t, name, 0)
	}
	t.Cleanup(func() {
		for name := range f.nodes {
			f.stop(name)
		}
	})
	for _, name := range f.fed.Document.RegionNames() {
		f.start(name)
	}

	text := attachment.Attachment{Text: erasedText}
	reason := check.Must(text.Digest()).Fields()
	f.submit("a", func() []byte {
		data := map[string]any{"region": "a", "session": "private", "reason": reason}
		proof := client.Proof{Envelope: f.agent().Sign(action.SessionOpen, data, ""), Attachments: []attachment.Attachment{text}}
		return proof.Submission()
	})

	f.openSessions(ledger.TileWidth)
	for range agedDays {
		f.clock.Advance(nodetest.Day)
		f.openSessions(1)
		f.backUp()
		f.nodes["a"].Prune(t.Context())
	}
	f.backUp()

	if status, err := f.nodes["a"].Status(); err != nil || status.Ledger.First == 0 {
		t.Fatalf("region a has not pruned: %+v, %v", status.Retention, err)
	}
	return f
}

// containsErasedText reports whether a file below a directory contains [erasedText].
func containsErasedText(t *testing.T, dir string) (found bool) {
	t.Helper()
	check.NoError(t, filepath.WalkDir(dir, func(path string, file fs.DirEntry, err error) error {
		if err == nil && file.Type().IsRegular() {
			content, _ := os.ReadFile(path) // a running node may have removed it
			found = found || bytes.Contains(content, []byte(erasedText))
		}
		return err
	}))
	return found
}
