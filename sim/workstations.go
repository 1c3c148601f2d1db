package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

const (
	starvedAfter  = 100 * time.Second // of waiting for a receipt or for the rules; less than the life of a proof
	officeAddress = "/ip4/192.0.2.1/tcp/4001"
)

// fleet is the workstations of one region.
type fleet struct {
	world  *testbed
	region string
	began  time.Time

	mu             sync.Mutex
	result         *report.Workstations
	storm, working []time.Duration // until a record was committed
	gaps           []time.Duration // between two readings of the rules
}

// runWorkstations runs joined workstations against the first region, whose nodes have the connection limits of real
// ones. Every second one is behind the same NAT. All start at the same instant with a record, as after an outage. Each
// has another record at a random time of the third minute. It fails if one is starved, or if a node loses its
// connection to a voter.
func (r *run) runWorkstations(ctx context.Context) error {
	bed := r.world
	r.updateProgress(func(p *Progress) {
		p.Phase = PhaseWorkstations
		p.Planned = time.Since(r.started) + 3*time.Minute
	})

	r.workstations = &report.Workstations{Workstations: bed.Config.Workstations, PeakConnections: map[string]int{}}
	workstations := &fleet{world: bed, region: bed.Regions()[0], result: r.workstations}
	agents := make([]*fsmtest.Sender, bed.Config.Workstations)
	proofs := [][]byte{}
	for i := range agents {
		agents[i] = bed.Fed.Agent(fmt.Sprintf("workstation-%d", i), 0)
		proofs = append(proofs, bed.SignRegistration(workstations.region, agents[i]).Canonical())
	}

	for batch := range slices.Chunk(proofs, wire.BatchLinesMax) {
		if _, err := bed.Voters(workstations.region)[0].Running().Submit(ctx, batch); err != nil {
			return fmt.Errorf("register the workstations: %w", err)
		}
	}

	if err := periodic.Sleep(ctx, connectTime); err != nil {
		return err
	}

	for _, n := range bed.Nodes(workstations.region) {
		defer workstations.watchConnections(n)() //nolint:gocritic // each watch lasts until the function returns
	}

	var all sync.WaitGroup
	workstations.began = time.Now()
	rng := rand.New(rand.NewPCG(bed.Config.Seed, 0)) //nolint:gosec // not a secret
	errs := make([]error, len(agents))
	for i, agent := range agents {
		second := 2*time.Minute + time.Duration(rng.IntN(60_000))*time.Millisecond
		all.Go(func() { errs[i] = workstations.runWorkstation(ctx, agent, i%2 == 0, second) })
	}

	all.Wait()
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil || ctx.Err() != nil })
	workstations.mu.Lock()
	defer workstations.mu.Unlock()

	workstations.result.AtOnceMS = report.QuantilesOf(workstations.storm)
	workstations.result.WorkingMS = report.QuantilesOf(workstations.working)
	workstations.result.RulesAgeMS = report.QuantilesOf(workstations.gaps)
	workstations.result.Starved = len(errs)

	switch {
	case len(errs) > 0:
		return fmt.Errorf("%d workstations were starved; for example, %w", len(errs), errs[0])
	case workstations.result.Displaced > 0:
		return fmt.Errorf("nodes lost %d connections to the workstations' voters", workstations.result.Displaced)
	}

	return context.Cause(ctx)
}

// watchConnections counts the connections of a node, and on a voter those from other nodes that end.
func (f *fleet) watchConnections(n *world.Node) (stop func()) {
	open := len(n.Host.Network().Conns())
	f.mu.Lock()
	f.result.PeakConnections[n.Name()] = open
	f.mu.Unlock()
	count := func(change int) func(network.Network, network.Conn) {
		return func(_ network.Network, c network.Conn) {
			f.mu.Lock()
			defer f.mu.Unlock()
			open += change
			f.result.PeakConnections[n.Name()] = max(f.result.PeakConnections[n.Name()], open)
			voterLostInbound := change < 0 && n.Votes && c.Stat().Direction == network.DirInbound
			if voterLostInbound && f.world.Node(c.RemotePeer()) != nil {
				f.result.Displaced++
			}
		}
	}

	notify := &network.NotifyBundle{ConnectedF: count(1), DisconnectedF: count(-1)}
	n.Host.Network().Notify(notify)
	return func() { n.Host.Network().StopNotify(notify) }
}

// runWorkstation connects as the service of a joined workstation does, and works until its second record is committed.
func (f *fleet) runWorkstation(ctx context.Context, agent *fsmtest.Sender, inOffice bool, second time.Duration) error {
	w := f.world
	h, err := w.Net.NewHost(p2p.HostKey(agent.Key))
	if err != nil {
		return err
	}
	defer h.Close()

	if inOffice {
		h.SetAddress(ma.StringCast(officeAddress))
	}

	profile := &connect.Profile{Key: agent.Key, Document: w.Fed.Document, Region: f.region}
	for _, n := range w.Voters(f.region) {
		for _, address := range n.Host.Addrs() {
			profile.Addresses = append(profile.Addresses, address.String()+"/p2p/"+n.ID.String())
		}
	}

	conn, err := profile.Connect(connect.Options{Host: h, Log: w.Config.Logger}) //nolint:contextcheck // Close ends it
	if err != nil {
		return err
	}
	defer conn.Close()

	l := &workstation{fleet: f, agent: agent, refresh: f.began, read: f.began}
	if l.reader, err = conn.Client(settings.RefreshConfig()); err != nil {
		return err
	}
	if l.writer, err = conn.Client(outbox.SubmitConfig(1)); err != nil {
		return err
	}
	if err := l.record(ctx, f.began, &f.storm); err != nil {
		return err
	}
	return l.record(ctx, f.began.Add(second), &f.working)
}

// workstation has the loop of [outbox.Outbox.Serve], without an outbox on disk.
type workstation struct {
	*fleet
	agent          *fsmtest.Sender
	reader, writer *client.Client
	pace           outbox.Pace
	refresh, read  time.Time // the next and the last reading of the rules
}

// record reads the rules whenever they are due, and submits a record that arises at a time. It fails if it waits too
// long for either.
func (l *workstation) record(ctx context.Context, at time.Time, took *[]time.Duration) (err error) {
	l.agent.NowMillis = at.UnixMilli()
	data := map[string]any{"region": l.region, "session": fmt.Sprint(l.agent.AgentID, "-", at.Unix())}
	proof := l.agent.Sign(action.SessionOpen, data, "").Canonical()

	isStarved := func() bool { return max(time.Since(at), time.Since(l.read)) > starvedAfter }
	nextSubmit := at
	for !isStarved() && ctx.Err() == nil {
		if !time.Now().Before(l.refresh) {
			_, err = l.reader.Policy(ctx)
			wait, back := l.pace.RecordRefresh(err)
			l.refresh = time.Now().Add(wait)
			if back {
				nextSubmit = at
			}
			if err == nil {
				l.recordLatency(&l.gaps, l.read)
				l.read = time.Now()
			}
		}

		if !time.Now().Before(nextSubmit) {
			var results []wire.ProofResult
			results, err = l.writer.SubmitAll(ctx, [][]byte{proof})
			if err == nil && results[0].Problem != nil {
				err = results[0].Problem
			}
			nextSubmit = time.Now().Add(l.pace.RecordSubmission(err))
			if err == nil {
				l.recordLatency(took, at)
				return results[0].Receipt.Err()
			}
		}

		_ = periodic.Sleep(ctx, min(time.Until(l.refresh), time.Until(nextSubmit))) // the loop checks the context
	}

	return errors.Join(fmt.Errorf("%s waited more than %v", l.agent.AgentID, starvedAfter), err)
}

func (f *fleet) recordLatency(list *[]time.Duration, since time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	*list = append(*list, time.Since(since))
}
