package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/proc"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

const (
	votersCount = 3
	agentsCount = 64
	patience    = 60 * time.Second
)

// region is a region of processes, with registered agents.
type region struct {
	name    string
	setup   setup
	await   bool // see --await
	voters  []*proc.Node
	ready   []proc.Ready     // the addresses of each voter
	clients []*client.Client // one for each voter, which reads the voter's own state
	leader  int              // index in voters
	others  []*region        // of the federation; only the first region knows them
	known   client.Context
	agents  []client.Sender
	calls   workload.Calls   // nil if inputs are private
	sdks    []*client.Client // of the current round
	asked   int              // clients of all rounds so far
	entries int64            // number of entries that every voter must have

	lastEntries  []int64       // the highest ledger index of each request in the current round
	certificates *certificates // nil unless finality is measured for clients that do not wait
	answeredAt   []time.Time   // for each request of a waiting client
	unwatch      context.CancelFunc
}

// startRegion creates a federation in a folder, starts its voters and waits until they can serve. It returns the
// first region.
func startRegion(ctx context.Context, opts options, kind setup, dir string) (_ *region, err error) {
	names := []string{"a"}
	if kind == setupFederation || kind.measuresFinality() {
		names = []string{"a", "b", "c", "d"}
	}

	create := exec.CommandContext(ctx, opts.bizra, "federation", "new", "--name", "bench", //nolint:gosec // the caller's program
		"--region-names", strings.Join(names, ","), "--voters", fmt.Sprint(kind.voters()), "--out", dir)
	if out, err := create.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("make a federation: %w\n%s", err, out)
	}

	first := &region{name: names[0], setup: kind, await: opts.await}
	if kind.hasDefaults() {
		if first.calls, err = workload.LoadCalls(opts.calls); err != nil {
			return nil, err
		}
	}

	for _, name := range names[1:] {
		first.others = append(first.others, &region{name: name, setup: kind})
	}
	defer func() {
		if err != nil {
			first.close()
		}
	}()

	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	var join []string // the first voter of each region so far
	for _, r := range first.federation() {
		for i := range kind.voters() {
			if err := r.startVoter(ctx, opts, dir, join); err != nil {
				return nil, err
			}
			if i == 0 {
				join = append(join, r.ready[0].Address)
			}
		}
	}

	for _, r := range first.federation() {
		if err := r.findLeader(ctx); err != nil {
			return nil, err
		}
		if err := r.register(ctx, filepath.Join(dir, "operators", r.name+".key")); err != nil {
			return nil, err
		}
	}
	return first, nil
}

// federation returns this region and the others.
func (r *region) federation() []*region { return append([]*region{r}, r.others...) }

// startVoter starts the region's next voter, and waits until it listens.
func (r *region) startVoter(ctx context.Context, o options, dir string, join []string) error {
	number := len(r.voters) + 1
	flags := forVoter(strings.Fields(o.flags), number)
	if r.setup == setupFollower {
		flags = append(flags, "--tls-cert", o.certificate, "--tls-key", o.certificate)
	}

	dataDir := filepath.Join(dir, fmt.Sprintf("%s-%d", r.name, number))
	voter, err := proc.Start(proc.Config{
		Binary: o.bizra, DataDir: dataDir, Log: dataDir + ".log", Flags: flags, Join: join,
	})
	if err != nil {
		return err
	}
	r.voters = append(r.voters, voter)

	ready, err := voter.Ready(ctx)
	if err != nil {
		return err
	}
	r.ready = append(r.ready, ready)

	// This client repeats nothing, so it must not take a spare connection that the node is just closing.
	strict := &http.Client{Transport: requireRetryAfter{&http.Transport{DisableKeepAlives: true}}}
	c, err := client.New(client.Config{URLs: []string{ready.HTTP}, HTTPClient: strict, Stale: true, RetriesMax: -1})
	if err != nil {
		return err
	}
	r.clients = append(r.clients, c)
	return nil
}

// forVoter replaces {voter} in flags with a voter's number.
func forVoter(flags []string, number int) []string {
	own := make([]string, len(flags))
	for i, f := range flags {
		own[i] = strings.ReplaceAll(f, "{voter}", fmt.Sprint(number))
	}
	return own
}

func (r *region) findLeader(ctx context.Context) error {
	return await(ctx, "the region to have a leader", func(ctx context.Context) error {
		found := -1
		for i, c := range r.clients {
			s, err := c.Status(ctx)
			if err != nil {
				return err
			}
			if !s.Ready {
				return errors.New(s.Reason)
			}
			if s.Raft.State == "leader" {
				found = i
			}
		}

		if found < 0 {
			return errors.New("no voter leads")
		}

		r.leader = found
		return nil
	})
}

// register registers the agents with the operator's key.
func (r *region) register(ctx context.Context, operatorKey string) error {
	policy, err := r.clients[r.leader].Policy(ctx)
	if err != nil {
		return err
	}
	if law, err := constitution.Default(); err != nil || law.PolicyHash() != policy.PolicyHash {
		return errors.Join(errors.New("the region has another constitution than the default one: "+
			"build bizra and bench from the same commit"),
			err)
	}
	r.known = client.Context{PolicyHash: policy.PolicyHash, Region: policy.Region, Document: policy.DocumentDigest}
	key, err := pci.LoadKey(operatorKey)
	if err != nil {
		return err
	}
	operator := workload.Agent{
		Client: r.clients[r.leader],
		Signer: client.Sender{Key: key, AgentType: pci.AgentSAT},
		Known:  r.known,
		Record: &workload.Record{},
	}

	attachments := client.AttachmentsPlain
	if r.setup.hasDefaults() {
		attachments = client.AttachmentsBeside
	}

	steps := make([]workload.Step, agentsCount)
	for i := range steps {
		key, err := pci.GenerateKey()
		if err != nil {
			return err
		}
		id := fmt.Sprintf("agent-%d", i)
		r.agents = append(r.agents, client.Sender{Key: key, AgentID: id, Attachments: attachments})
		steps[i] = workload.RegisterAttendedStep(policy.Region, id, key.Public())
	}
	if _, err := operator.SubmitAll(ctx, steps); err != nil {
		return fmt.Errorf("register the agents: %w", err)
	}
	s, err := r.clients[r.leader].Status(ctx)
	if err != nil {
		return err
	}
	r.entries = s.Ledger.Size
	return nil
}

// openSessions opens the sessions of one client.
func (r *region) openSessions(ctx context.Context, work load, number int) (caller, error) {
	agent := r.agent(r.asked + number) // one agent for all rounds would use up its quota for a minute
	agent.Client = r.clients[r.leader]
	agent.Record = &workload.Record{}
	walks, err := agent.OpenAll(ctx, sessionIDs(work.sessions()*work.turns()))
	if err != nil {
		return nil, err
	}

	for _, walk := range walks {
		walk.Calls = r.calls
	}
	r.entries += int64(len(walks))
	if work.turns() == 1 {
		return walks, nil
	}

	// A first step reports no result, so it is cheaper. With so many sessions, it must not count.
	r.entries += int64(len(walks))
	_, _, err = caller(walks).step(ctx, agent.Client, load{PerRequest: len(walks)})
	return walks, err
}

// ask opens the sessions of each client. Its requests then continue them in turn.
func (r *region) ask(ctx context.Context, work load, _ int) (_ ask, err error) {
	if err := r.findLeader(ctx); err != nil {
		return nil, err
	}

	callers := make([]caller, work.Clients)
	for c := range callers {
		if callers[c], err = r.openSessions(ctx, work, c); err != nil {
			return nil, err
		}
	}
	if err := r.settle(ctx); err != nil {
		return nil, err
	}
	r.entries += int64(work.Requests * work.PerRequest)
	r.asked += work.Clients

	if err := r.connect(work.sdks(), work.AwaitsFinality && !r.await); err != nil {
		return nil, err
	}

	r.stopWatching()
	if r.setup.measuresFinality() && !work.AwaitsFinality {
		r.watchCertificates(ctx)
	}

	r.lastEntries = make([]int64, work.Requests)
	r.answeredAt = make([]time.Time, work.Requests)
	sent := make([]int, work.Clients)
	return func(ctx context.Context, c, n int) error {
		first := sent[c] % work.turns() * work.sessions()
		sent[c]++

		sdk := r.sdks[c%len(r.sdks)]
		last, attested, err := callers[c][first:first+work.sessions()].step(ctx, sdk, work)
		if err == nil && work.AwaitsFinality && !attested {
			_, err = sdk.Await(ctx, fmt.Sprint(last), outcome.FinalityAttested)
		}

		r.lastEntries[n] = last
		r.answeredAt[n] = time.Now()
		return err
	}, nil
}

// watchCertificates opens an event stream from the current leader. Unlike a waiting client, it causes no checkpoint.
func (r *region) watchCertificates(ctx context.Context) {
	ctx, r.unwatch = context.WithCancel(ctx)
	r.certificates = newCertificates()
	go r.certificates.watch(ctx, r.clients[r.leader], r.name)
}

func (r *region) stopWatching() {
	if r.certificates != nil {
		r.unwatch()
		<-r.certificates.ended
		r.certificates = nil
	}
}

func (r *region) awaitFinal(ctx context.Context, n int) (time.Time, error) {
	if r.certificates == nil {
		return r.answeredAt[n], nil
	}
	return r.certificates.await(ctx, r.lastEntries[n])
}

// connect replaces the instances of the SDK by new ones with default settings.
func (r *region) connect(count int, waitAttested bool) error {
	for _, sdk := range r.sdks {
		sdk.Close()
	}
	r.sdks = nil

	target := r.leader
	if r.setup == setupFollower {
		target = (r.leader + 1) % votersCount
	}
	for range count {
		sdk, err := client.New(client.Config{URLs: []string{r.ready[target].HTTP}, WaitAttested: waitAttested})
		if err != nil {
			return err
		}
		r.sdks = append(r.sdks, sdk)
	}
	return nil
}

// agent returns the agent that signs for a client.
func (r *region) agent(client int) *workload.Agent {
	return &workload.Agent{Signer: r.agents[client%len(r.agents)], Known: r.known}
}

func (r *region) pids() (pids []int) {
	for _, region := range r.federation() {
		for _, voter := range region.voters {
			pids = append(pids, voter.PID())
		}
	}
	return pids
}

// settle waits until the servers have done all work for the acknowledged entries.
func (r *region) settle(ctx context.Context) error {
	err := await(ctx, "the voters to have the same ledger", r.checkLedgers)
	if err == nil && r.setup.hasDefaults() {
		err = await(ctx, "the index to have every entry", r.checkIndex)
	}
	if err == nil {
		err = await(ctx, "the other regions to execute every entry", r.checkCopies)
	}
	return err
}

// checkLedgers returns an error unless every voter has exactly the acknowledged entries, and the same root. In a
// federation, they must also be attested.
func (r *region) checkLedgers(ctx context.Context) error {
	root := ""
	for _, c := range r.clients {
		s, err := c.Status(ctx)
		switch {
		case err != nil:
			return err
		case s.Ledger.Size != r.entries:
			return fmt.Errorf("voter %s has %d entries, %d were acknowledged", s.Node, s.Ledger.Size, r.entries)
		case root != "" && s.Ledger.Root != root:
			return fmt.Errorf("voter %s has root %s, another %s", s.Node, s.Ledger.Root, root)
		case len(r.others) > 0 && s.Attestation.Attested != r.entries:
			return fmt.Errorf("%d of %d entries are attested", s.Attestation.Attested, r.entries)
		}

		root = s.Ledger.Root
	}

	return nil
}

// checkIndex returns an error while the leader's index is behind. The first search wakes the index.
func (r *region) checkIndex(ctx context.Context) error {
	page, err := r.clients[r.leader].Calls("").List(ctx, wire.CallQuery{Limit: 1})
	if err == nil && page.Behind != nil {
		return fmt.Errorf("it lacks %d entries", page.Behind.Entries)
	}
	return err
}

// checkCopies returns an error unless every voter of the other regions has executed this region's ledger.
func (r *region) checkCopies(ctx context.Context) error {
	isComplete := func(of wire.RegionStatus) bool { return of.Region == r.name && of.Size == r.entries }
	for _, other := range r.others {
		for _, c := range other.clients {
			s, err := c.Status(ctx)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(s.Regions, isComplete) {
				return fmt.Errorf("voter %s has not executed all %d entries", s.Node, r.entries)
			}
		}
	}

	return nil
}

func (r *region) close() {
	r.stopWatching()
	for _, other := range r.others {
		other.close()
	}
	for _, c := range slices.Concat(r.clients, r.sdks) {
		c.Close()
	}
	for _, voter := range r.voters {
		voter.End() // its data is no longer needed
	}
}
