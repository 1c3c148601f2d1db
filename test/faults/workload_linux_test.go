package faults

import (
	"bytes"
	"io"
	"os"
	"strings"

	"github.com/google/uuid"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

// workload is what [TestDurability] traces. Its directory starts with the files of [week.runSixDays].
//
// A mark follows its operation at once, because a later sync would hide a missing one. While a node runs, a mark must
// not cover files that the node writes in the background; [markStored] is for those.
type workload struct{ *week }

func (w workload) run() {
	w.runNewRegion()
	w.pruneAndSync()
	w.restore()
	w.governCalls()
}

// bootstrapVoter is the data directory of the new region's first voter. Its parents do not exist yet.
const bootstrapVoter = "fresh/federation/a-1"

// newRegion is a running region with one voter.
type newRegion struct {
	workload
	voter    *node.Node
	client   *client.Client
	operator client.Sender
}

func (w workload) runNewRegion() {
	fed, err := setup.NewOpenFederation("durable", setup.Topology{Voters: 1}, "a")
	check.NoError(w.t, err)
	check.NoError(w.t, fed.Write(w.path("fresh/federation")))
	markDurable("creating a federation", "fresh")

	r := newRegion{workload: w, voter: w.startNode(bootstrapVoter), operator: client.Operator(fed.Keys["operators/a.key"])}
	markDurable("an election", bootstrapVoter+"/raft/raft.db")
	markDurable("an election", bootstrapVoter+"/"+datadir.FileBootstrap)

	r.client, err = client.New(client.Config{URLs: []string{r.voter.HTTPAddress()}})
	check.NoError(w.t, err)
	defer r.client.Close()

	session := r.openSession()
	r.awaitRaftSnapshot()
	markStored("a Raft snapshot", bootstrapVoter+"/state", session)
	markStored("a Raft snapshot", bootstrapVoter+"/attachments", session) // only the stored attachment names its session

	r.erase(session)
	r.addVoter()
	check.NoError(w.t, r.voter.Close())
	markDurable("stopping a voter", bootstrapVoter)
}

func (w workload) startNode(name string, join ...string) *node.Node {
	cfg := nodeConfig(w.path(name))
	cfg.Join = join
	cfg.Listen = []string{"/ip4/127.0.0.1/tcp/0"}
	cfg.HTTP = "127.0.0.1:0"
	cfg.API.Open = true

	// Two voters under strace need the default timeouts.
	cfg.Raft.HeartbeatTimeout = 0
	cfg.Raft.ElectionTimeout = 0
	cfg.Raft.LeaseTimeout = 0

	n, err := startReadyNode(w.t.Context(), cfg)
	check.NoError(w.t, err)
	return n
}

// openSession submits a proof with an attachment.
func (r newRegion) openSession() (session string) {
	session = "session-" + uuid.NewString()
	attachment := attachmentOf(session)
	data, err := pci.FromGo(map[string]any{"region": "a", "session": session, "reason": attachment})
	check.NoError(r.t, err)

	payload := &client.Payload{Action: action.SessionOpen, Data: data, StateHash: new(string)}
	proof, err := r.client.Complete(r.t.Context(), payload, client.Sender{Key: fsmtest.Key(session), AgentID: session})
	check.NoError(r.t, err)

	r.mustAccept(r.client.Submit(r.t.Context(), proof.Submission()))
	markStored("a receipt", bootstrapVoter+"/raft/wal", session)
	markStored("a receipt", bootstrapVoter+"/attachments", attachment)
	return session
}

func attachmentOf(session string) string { return strings.Replace(session, "session", "attachment", 1) }

func (r newRegion) mustAccept(receipt *outcome.Receipt, err error) {
	r.t.Helper()
	if err != nil || !receipt.Accepted() {
		r.t.Fatalf("submit a proof: got %+v, %v; want it accepted", receipt, err)
	}
}

// awaitRaftSnapshot submits proofs until a snapshot covers all earlier ones. That takes two snapshots, because the
// first may have begun already.
func (r newRegion) awaitRaftSnapshot() {
	pointer := r.path(bootstrapVoter + "/snapshots/pointer")
	for range 2 {
		before, _ := os.ReadFile(pointer) // missing at first
		check.Eventually(r.t, check.Patience, "a Raft snapshot", func() bool {
			r.openSession()
			now, _ := os.ReadFile(pointer)
			return !bytes.Equal(now, before)
		})
	}
}

// erase erases the attachment of a session from the voter and from a backup.
func (r newRegion) erase(session string) {
	r.backUp(r.voter, "backups/a")
	markDurable("a first backup", "backups")

	r.mustAccept(operate.Erase(operate.Erasure{Session: session}).Submit(r.t.Context(), r.client, r.operator))
	check.Eventually(r.t, check.Patience, "the erasure", func() bool {
		_, err := os.Stat(r.path(bootstrapVoter + "/attachments/erased"))
		return err == nil
	})

	r.backUp(r.voter, "backups/a")
	markDurable("a backup with an erasure", "backups")
}

// addVoter adds a voter. It receives a Raft snapshot, because the log is truncated.
func (r newRegion) addVoter() {
	ctx := r.t.Context()
	doc := r.voter.Document()
	key := r.createReplica("second/home", doc)

	batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: key}}}
	admit := operate.Action{Name: action.AccessGrant, Data: batch.Data(doc, "a")}
	r.mustAccept(admit.Submit(ctx, r.client, r.operator))
	second := r.startNode("second/home", r.voter.Addresses()...)

	change := operate.VoterChange{Joins: &operate.NewVoter{Name: "replica", Key: key}}
	r.mustAccept(change.Action().Submit(ctx, r.client, r.operator))
	operator := &operate.Operator{Client: r.client}
	check.NoError(r.t, operator.AwaitVoterChange(ctx, change))

	// A majority of two includes both.
	session := r.openSession()
	markStored("a receipt of two voters", "second/home/raft/wal", session)
	markStored("a receipt of two voters", "second/home/attachments", attachmentOf(session))
	check.NoError(r.t, second.Close())
	markDurable("stopping an added voter", "second")
}

// createReplica creates the data directory of a read replica, and returns its key.
func (w workload) createReplica(name string, doc *federation.Document) federation.Key {
	created, _, err := datadir.LockNew(w.path(name))
	check.NoError(w.t, err)
	markDurable("creating a node key", name)

	check.NoError(w.t, created.SaveReadReplica(datadir.Identity{Version: datadir.FormatVersion, Name: "replica", Region: "a", Role: datadir.RoleReadReplica}, doc))
	markDurable("joining a region", name)
	check.NoError(w.t, created.Unlock())
	return created.NodeKey.Public()
}

// pruneAndSync makes the old voter pack, write a state snapshot and prune. A read replica then needs a state sync, and
// sets its old store aside.
func (w workload) pruneAndSync() {
	ctx := w.t.Context()
	voter := Aged{Keep: 2, Archive: w.path("lagging"), First: 2 * ledger.TileWidth}
	check.NoError(w.t, voter.withNode(ctx, w.path("voter"), func(n agedNode) error {
		check.NoError(w.t, voter.work(ctx, n, busyDay, &w.out))
		markDurable("pruning", "voter/state.snapshots")

		w.backUp(n.Node, "complete")
		markDurable("a backup with a snapshot", "complete")
		return nil
	}))
	markDurable("stopping a pruned voter", "voter")

	// Without its archive, the voter cannot send the pruned entries.
	check.NoError(w.t, Aged{}.withNode(ctx, w.path("voter"), func(n agedNode) error {
		replica := Aged{Keep: retention.All, Join: n.Addresses(), First: 3 * ledger.TileWidth, Size: w.size()}
		return replica.Victim(ctx, w.path("away"), io.Discard)
	}))
	markDurable("a state sync", "away")
}

// restore restores the old region from its backup, and begins its next generation.
func (w workload) restore() {
	w.createReplica("restored", agedFederation().Document)
	options := recovery.RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(err error) { w.t.Error(err) }}
	_, err := recovery.RestoreOrSalvage(w.t.Context(), w.path("restored"), backup.Dir(w.path("complete")), options)
	check.NoError(w.t, err)
	markDurable("a restore", "restored")

	operator := agedFederation().Operators["a"]
	recovery, err := recovery.Open(w.t.Context(), recovery.Config{DataDir: w.path("restored"), Operator: operator})
	check.NoError(w.t, err)
	check.NoError(w.t, recovery.Commit(w.t.Context()))
	check.NoError(w.t, recovery.Close())
	markDurable("recovering a region", "restored")
}

// governCalls puts a result and a denial into the outbox of a new workstation.
func (w workload) governCalls() {
	home, err := homedir.Open(w.path("workstation"))
	check.NoError(w.t, err)
	defer home.Store.Close()
	markDurable("setting up a workstation", "workstation")

	// Another test may run a region at the default address. Its responses would be stored without a sync.
	check.NoError(w.t, home.Configure(func(config *settings.Config) { config.Nodes = []string{"http://127.0.0.1:1"} }))

	governor := govern.New(home)
	ask := func(command string, want effect.Verdict) *policy.Call {
		input, err := pci.FromGo(map[string]any{"command": command})
		check.NoError(w.t, err)

		call := &policy.Call{Agent: "claude-code", Session: "s", ID: uuid.NewString(), Tool: "Bash", Input: input}
		if got := governor.Before(w.t.Context(), call); got.Verdict != want || got.Warning != "" {
			w.t.Fatalf("evaluate %q: got %+v, want %v without a warning", command, got, want)
		}
		return call
	}

	// After the record, the governor stores what it learned from the result, without a sync.
	check.NoError(w.t, governor.After(w.t.Context(), ask("ls recorded-call", effect.Allow), govern.Result{}))
	markStored("recording a result", "workstation/calls.db-wal", "recorded-call")

	ask("rm -rf /", effect.Deny)
	markDurable("a denial", "workstation")

	check.NoError(w.t, memory.OfPerson(home, w.path("project")).Link(w.t.Context(), ""))
	markDurable("changing a setting", "workstation")
}
