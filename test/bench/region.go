package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/workload"
)

const (
	votersCount = 3
	agentsCount = 256
	patience    = 60 * time.Second
)

// region is a region of processes, with registered agents.
type region struct {
	name    string
	setup   setup
	voters  []*proc.Node
	ready   []proc.Ready     // the addresses of each voter
	clients []*client.Client // one for each voter, which reads the voter's own state
	leader  int              // index in voters
	indexer int              // how many voters after the leader is the one that serves searches
	known   client.Context
	agents  []client.Sender
	entries atomic.Int64 // number of entries that every voter must have

	certificates *certificates // nil unless finality is measured for clients that do not wait
	unwatch      context.CancelFunc
}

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
	r.entries.Store(s.Ledger.Size)
	return nil
}

// openSessions opens the sessions of one client.
func (r *region) openSessions(ctx context.Context, work load, calls workload.Calls, number int) (caller, error) {
	agent := r.agent(number)
	agent.Client = r.clients[r.leader]
	agent.Record = &workload.Record{}

	// The IDs depend only on the client's number, so the baseline receives the same calls unless a round is repeated.
	ids := sessionIDs(fmt.Sprint(number), work.sessions())
	walks, err := agent.OpenAll(ctx, ids)
	if err != nil {
		return nil, err
	}

	for _, walk := range walks {
		walk.Calls = calls
	}
	r.entries.Add(int64(len(walks)))
	return walks, nil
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

// clientURL returns the address of the voter that receives the region's load.
func (r *region) clientURL() string {
	if r.setup == setupFollower {
		return r.ready[(r.leader+1)%votersCount].HTTP
	}
	return r.ready[r.leader].HTTP
}

// agent returns the agent that signs for a client.
func (r *region) agent(client int) *workload.Agent {
	return &workload.Agent{Signer: r.agents[client%len(r.agents)], Known: r.known}
}

// checkVoters returns an error unless every voter has exactly the acknowledged entries, and the same root. If there are
// several regions, the entries must also be attested, and every voter must have replayed the other regions' ledgers.
func (r *region) checkVoters(ctx context.Context, regions []*region) error {
	entries := r.entries.Load()
	root := ""
	for _, c := range r.clients {
		s, err := c.Status(ctx)
		switch {
		case err != nil:
			return err
		case s.Ledger.Size != entries:
			return fmt.Errorf("voter %s has %d entries, %d were acknowledged", s.Node, s.Ledger.Size, entries)
		case root != "" && s.Ledger.Root != root:
			return fmt.Errorf("voter %s has root %s, another %s", s.Node, s.Ledger.Root, root)
		case len(regions) > 1 && s.Attestation.Attested != entries:
			return fmt.Errorf("%d of %d entries are attested", s.Attestation.Attested, entries)
		}

		for _, other := range regions {
			if other != r && !slices.ContainsFunc(s.Regions, other.isMirroredBy) {
				return fmt.Errorf("voter %s has not replayed all entries of region %s", s.Node, other.name)
			}
		}

		root = s.Ledger.Root
	}

	return nil
}

// isMirroredBy reports whether a mirror has all acknowledged entries of this region.
func (r *region) isMirroredBy(mirror wire.RegionStatus) bool {
	return mirror.Region == r.name && mirror.Size == r.entries.Load()
}

// checkIndex returns an error while the index is behind. The first search wakes the index.
func (r *region) checkIndex(ctx context.Context) error {
	voter := r.clients[(r.leader+r.indexer)%len(r.clients)]
	page, err := voter.Calls("").List(ctx, wire.CallQuery{Limit: 1})
	if err == nil && page.Behind != nil {
		return fmt.Errorf("it lacks %d entries", page.Behind.Entries)
	}
	return err
}

func (r *region) close() {
	for _, c := range r.clients {
		c.Close()
	}
	for _, voter := range r.voters {
		voter.End() // its data is no longer needed
	}
}
