package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sim/internal/world"
)

// InvariantStrangers is checked by the word flood.
const InvariantStrangers = "a join request grants no access until it is accepted"

const (
	// floodKeys is more than a voter has places for, in its table of requests and among its connections.
	floodKeys     = 100
	floodInterval = time.Second
	floodLead     = 5 * time.Second // before the honest nodes arrive
)

// flood makes new keys of the liars ask the first voter of a region to join. Meanwhile, an honest node joins through
// that voter with an invitation, and another one by its fingerprint.
func (r *twinsRun) flood(step twinStep) error {
	if !slices.Contains(r.honest(), step.name) || r.isCut[step.name] {
		return nil
	}
	voters := r.world.Voters(step.name)
	if slices.ContainsFunc(voters, func(n *world.Node) bool { return n.Running() == nil }) {
		return nil
	}

	dir, err := os.MkdirTemp("", "bizra-twins-join")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	attack := &joinFlood{
		run:     r,
		name:    fmt.Sprint("flood-", len(r.result.Steps)),
		dir:     dir,
		flooded: voters[0],
		other:   voters[len(voters)-1],
	}
	return attack.play()
}

// joinFlood is one step of [twinsRun.flood].
type joinFlood struct {
	run     *twinsRun
	name    string // differs for each step
	dir     string // for the data directories of the honest nodes
	flooded *world.Node
	other   *world.Node // the voter that the operator uses

	mu     sync.Mutex
	leaked error // what a flooding key has received
}

func (f *joinFlood) play() error {
	ctx, stop := context.WithTimeout(f.run.ctx, twinPatience)
	var flooding sync.WaitGroup
	defer flooding.Wait()
	defer stop()

	var keys []federation.Key
	for i := range floodKeys {
		key := fsmtest.Key(fmt.Sprint(f.name, "-", i))
		h, err := f.run.world.Net.NewHost(p2p.HostKey(key))
		if err != nil {
			return err
		}

		keys = append(keys, key.Public())
		flooding.Go(func() { f.repeatRequest(ctx, h) })
	}

	f.run.sleep(floodLead)
	listed := len(f.other.Running().AccessRequests(ctx, "").Requests)
	if listed > 0 && listed < floodKeys {
		f.run.reach("an attacker filled the join queue")
	}

	if err := errors.Join(f.joinInvited(ctx), f.joinByFingerprint(ctx)); err != nil {
		f.run.checks.violated(InvariantLiveness, "a flood prevents nodes from joining %s: %v", f.flooded.Region, err)
	}

	stop()
	flooding.Wait()
	if f.leaked != nil {
		f.run.checks.violated(InvariantStrangers, "%v", f.leaked)
	}

	return f.flooded.Read(func(v *fsm.View) error {
		for _, key := range keys {
			if _, err := v.Registry().GrantByKey(key); err == nil {
				f.run.checks.violated(InvariantStrangers, "the ledger of %s has the key %v", f.flooded.Region, key)
			}
		}
		return nil
	})
}

// repeatRequest asks to join, and for the document, until the context ends. It then closes the host.
func (f *joinFlood) repeatRequest(ctx context.Context, h host.Host) {
	defer h.Close()

	for periodic.Sleep(ctx, periodic.Vary(floodInterval)) == nil {
		response, err := p2p.RequestAccess(ctx, h, f.flooded.ID, p2p.AccessRequest{Uninvited: true, Document: true})
		if err == nil && (response.Status.Accepted || response.Region != "" || len(response.Document) > 0) {
			f.mu.Lock()
			f.leaked = fmt.Errorf("%s has accepted peer %v or disclosed region details to that peer",
				f.flooded.Name(), h.ID())
			f.mu.Unlock()
		}
	}
}

func (f *joinFlood) joinConfig() setup.JoinConfig {
	return setup.JoinConfig{
		Addresses: f.flooded.Running().Addresses(),
		NewHost:   func(cfg p2p.Config) (host.Host, error) { return f.run.world.Net.NewHost(p2p.HostKey(cfg.Key)) },
		Log:       slog.New(slog.DiscardHandler),
	}
}

func (f *joinFlood) joinInvited(ctx context.Context) error {
	// An invitee signs with the time of this process, which the region has left behind if days have passed.
	if f.run.world.Leaped.Load() != 0 {
		return nil
	}

	doc := f.other.Running().Document()
	cfg := f.joinConfig()
	cfg.Invitation = &connect.Invitation{
		Role:       grant.ReadReplica,
		Federation: doc.Name,
		Region:     f.flooded.Region,
		Secret:     fsmtest.Key(f.name).Seed(),
		Addresses:  cfg.Addresses,
		Document:   doc.Digest(),
	}

	invite := grant.Invite{Name: f.name, Role: grant.ReadReplica, Key: cfg.Invitation.Key().Public()}
	if err := f.operate(operation{action.AccessInvite, invite.Data(doc, f.flooded.Region)}); err != nil {
		return err
	}
	return setup.Join(ctx, filepath.Join(f.dir, "invited"), cfg)
}

// joinByFingerprint does what `bizra node --join MULTIADDR` and `bizra access accept FINGERPRINT` do.
func (f *joinFlood) joinByFingerprint(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	shown := make(chan string, 1)
	cfg := f.joinConfig()
	cfg.OnWait = func(fingerprint string) { shown <- fingerprint }

	joined := make(chan error, 1)
	go func() { joined <- setup.Join(ctx, filepath.Join(f.dir, "uninvited"), cfg) }()

	select {
	case err := <-joined:
		return errors.Join(errors.New("the node did not wait for an operator"), err)
	case fingerprint := <-shown:
		err := f.accept(ctx, fingerprint)
		if err != nil {
			cancel()
		}
		return errors.Join(err, <-joined)
	}
}

func (f *joinFlood) accept(ctx context.Context, fingerprint string) error {
	for {
		if found := f.other.Running().AccessRequests(ctx, fingerprint); len(found.Requests) > 0 {
			key, err := federation.ParseKey(found.Requests[0].Key)
			if err != nil {
				return err
			}

			batch := grant.Batch{Add: []grant.Item{{Role: grant.ReadReplica, Key: key}}}
			return f.operate(operation{action.AccessGrant, batch.Data(f.other.Running().Document(), f.other.Region)})
		}

		if err := periodic.Sleep(ctx, twinPoll); err != nil {
			return fmt.Errorf("find the request of %s: %w", fingerprint, err)
		}
	}
}

// operate submits an action of the honest operator. The region may have no leader after an earlier step.
func (f *joinFlood) operate(op operation) error {
	if !f.run.within(time.Minute, func() bool { return f.run.submitAsOperator(f.other, op) }) {
		return fmt.Errorf("the region does not commit %s", op.action)
	}
	return nil
}
