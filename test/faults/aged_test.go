package faults

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
)

const (
	busyDay      = 300 // proofs: more than a tile of the ledger, and than a segment of the store
	batchProofs  = 50
	pollInterval = 20 * time.Millisecond
)

// Aged describes a node whose region is older than its history. It is passed to other processes as JSON.
type Aged struct {
	Keep    retention.Keep
	Archive string
	Join    []string // only of a read replica
	DaysAgo int      // sets the clock back

	First int64 // where the ledger must begin after the work
	Size  int64 // entries that a read replica must reach
	Aside int64 // entries of a read replica's old store, which it must keep
}

func agedFederation() *fsmtest.Federation {
	return fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory)
}

// agedEnv is the real environment with a clock that leaps. It remembers the last store that was opened to write.
type agedEnv struct {
	nodetest.Clock
	store atomic.Pointer[pebblestore.Store]
}

func (e *agedEnv) OpenStore(dir string, o pebblestore.Options) (store.Store, error) {
	opened, err := e.Env.OpenStore(dir, o)
	if onDisk, ok := opened.(*pebblestore.Store); ok && err == nil && !o.ReadOnly {
		e.store.Store(onDisk)
	}
	return opened, err
}

type agedNode struct {
	*node.Node
	env *agedEnv
}

// withNode runs the node of a data directory during use.
func (a Aged) withNode(ctx context.Context, dir string, use func(agedNode) error) error {
	n, err := a.start(ctx, dir)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	return errors.Join(use(n), n.Failure(), n.Close())
}

func (a Aged) start(ctx context.Context, dir string) (agedNode, error) {
	env := &agedEnv{Clock: nodetest.Clock{Env: node.OSEnv()}}
	env.Advance(-time.Duration(a.DaysAgo) * nodetest.Day)

	cfg := nodeConfig(dir)
	cfg.Env = env
	cfg.Keep = a.Keep
	cfg.Archive = a.Archive
	cfg.Join = a.Join
	cfg.Listen = []string{"/ip4/127.0.0.1/tcp/0"}
	cfg.HTTP = "127.0.0.1:0"
	cfg.API.Open = true

	n, err := startReadyNode(ctx, cfg)
	return agedNode{n, env}, err
}

// Victim is the run that gets the fault. It writes acknowledged proofs to out.
func (a Aged) Victim(ctx context.Context, dir string, out io.Writer) error {
	return a.withNode(ctx, dir, func(n agedNode) error { return a.work(ctx, n, busyDay, out) })
}

// work makes a voter record proofs, or waits for a read replica to catch up. Then the node writes a snapshot, prunes
// and packs, without waiting for its timers.
func (a Aged) work(ctx context.Context, n agedNode, proofs int, out io.Writer) error {
	for ; proofs > 0 && a.Join == nil; proofs -= batchProofs {
		if err := n.openSessions(ctx, min(proofs, batchProofs), out); err != nil {
			return err
		}
	}
	if err := n.retry(ctx, func() error { return n.Read(a.checkCertified) }); err != nil {
		return err
	}

	pruning := n.Prune(ctx)
	if err := n.env.store.Load().Tidy(ctx); err != nil {
		return err
	}

	return n.Read(func(v *fsm.View) error {
		first, err := v.Ledger().First()
		if err == nil && first != a.First {
			return fmt.Errorf("the ledger begins at %d, want %d: %+v", first, a.First, pruning)
		}
		return err
	})
}

func (a Aged) checkCertified(v *fsm.View) error {
	size, sizeErr := v.Ledger().Size()
	certified, err := v.CertifiedSize()
	if want := max(size, a.Size); err == nil && certified < want {
		return fmt.Errorf("%d entries are certified, want %d", certified, want)
	}
	return errors.Join(sizeErr, err)
}

// retry calls try until it succeeds, the node fails, or victimReady has passed.
func (n agedNode) retry(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, victimReady)
	defer cancel()

	for {
		if err := try(); err == nil || n.Failure() != nil || periodic.Sleep(ctx, pollInterval) != nil {
			return err
		}
	}
}

func (n agedNode) openSessions(ctx context.Context, count int, out io.Writer) error {
	agent := agedFederation().Agent("agent-"+uuid.NewString(), n.env.Wall().UnixMilli())
	proofs := make([][]byte, count)
	for i := range proofs {
		data := map[string]any{"region": "a", "session": uuid.NewString()}
		proofs[i] = agent.Sign(action.SessionOpen, data, "").Canonical()
	}
	return n.record(ctx, proofs, out)
}

// record submits proofs. It retries, because after a leap the leader refuses them until it has compared its clock.
func (n agedNode) record(ctx context.Context, proofs [][]byte, out io.Writer) error {
	return n.retry(ctx, func() error {
		results, err := n.Submit(ctx, proofs)
		for i := 0; i < len(results) && err == nil; i++ {
			receipt := &results[i].Receipt
			if !receipt.HasEntry {
				return fmt.Errorf("a proof was refused: %+v", results[i])
			}
			err = json.NewEncoder(out).Encode(Acked{Proof: base64.StdEncoding.EncodeToString(proofs[i]), Index: receipt.Index})
		}
		return err
	})
}

// Check starts the node again. It must finish the interrupted work, have every acknowledged proof in its store or its
// archive, pass an audit from entry 0 and fsck, and leave no unfinished files.
func (a Aged) Check(ctx context.Context, dir, scratch string, acked []Acked) error {
	err := a.withNode(ctx, dir, func(n agedNode) error {
		if err := a.work(ctx, n, 1, io.Discard); err != nil {
			return fmt.Errorf("finish the work: %w", err)
		}
		if err := n.Read(func(v *fsm.View) error { return findAll(v.Ledger(), acked) }); err != nil {
			return err
		}
		return n.audit(ctx, int64(len(acked)))
	})
	if err != nil {
		return err
	}

	if _, err := recovery.Fsck(ctx, dir, scratch, func(string, int64, int64) {}); err != nil {
		return err
	}

	for _, pattern := range []string{"*/*.packing", "*/unfinished.snapshot", "*.sync", "set-aside/deleting"} {
		if left, err := filepath.Glob(filepath.Join(dir, pattern)); err != nil || len(left) > 0 {
			return errors.Join(err, fmt.Errorf("the node has left %v behind", left))
		}
	}
	return a.checkSetAsideStore(dir, acked)
}

// findAll returns an error unless each proof is the entry that its receipt named.
func findAll(log ledger.View, acked []Acked) error {
	const bytesMax = 64 << 20
	end := acked[len(acked)-1].Index + 1
	entries, err := log.Entries(0, end, bytesMax)
	if err != nil || int64(len(entries)) != end {
		return errors.Join(err, fmt.Errorf("got %d entries, want %d", len(entries), end))
	}

	for _, one := range acked {
		entry, err := entry.Parse(entries[one.Index])
		if err != nil {
			return err
		}
		if entry.Envelope == nil || base64.StdEncoding.EncodeToString(entry.Envelope.Canonical()) != one.Proof {
			return fmt.Errorf("entry %d is not the proof that was acknowledged", one.Index)
		}
	}
	return nil
}

func (n agedNode) audit(ctx context.Context, entriesMin int64) error {
	source, err := client.New(client.Config{URLs: []string{n.HTTPAddress()}})
	if err != nil {
		return err
	}
	defer source.Close()

	cfg := audit.Config{Source: source, Store: store.NewMemory(fsm.Series()...), Document: agedFederation().Document}
	report, err := audit.Run(ctx, cfg)
	if err != nil || report.Entries < entriesMin {
		return errors.Join(err, fmt.Errorf("the audit covers %d entries, want %d or more", report.Entries, entriesMin))
	}
	return nil
}

// checkSetAsideStore looks for the entries that a read replica had before its state sync, without the archive.
func (a Aged) checkSetAsideStore(dir string, acked []Acked) error {
	if a.Aside == 0 {
		return nil
	}

	// An empty store may have been set aside too, but the last round of pruning has deleted that.
	folders, err := filepath.Glob(filepath.Join(dir, datadir.DirSetAside, "*"))
	if err != nil || len(folders) != 1 {
		return errors.Join(err, fmt.Errorf("the stores %v are set aside, want one", folders))
	}

	old, err := pebblestore.Open(folders[0], pebblestore.Options{Series: fsm.Series(), ReadOnly: true})
	if err != nil {
		return fmt.Errorf("open the old store: %w", err)
	}

	had := slices.DeleteFunc(slices.Clone(acked), func(one Acked) bool { return one.Index >= a.Aside })
	return errors.Join(findAll(ledger.View{Reader: old}, had), old.Close())
}
