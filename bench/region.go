package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/proc"
	"github.com/bizra/bizra/internal/workload"
	"github.com/bizra/bizra/pci"
)

const (
	votersCount = 3
	agentsCount = 64
	patience    = 60 * time.Second
)

// region is a region of processes, with registered agents.
type region struct {
	voters  []*proc.Node
	clients []*client.Client // one for each voter, which reads the voter's own state
	leader  int              // index in voters
	address string           // of the leader's HTTP interface
	known   client.Context
	agents  []client.Sender
	conns   connections
	entries int64 // number of entries that every voter must have
}

// startRegion creates a federation of one region in a folder, starts its voters and waits until they can serve.
func startRegion(ctx context.Context, bizra, dir string, flags []string) (_ *region, err error) {
	c := exec.CommandContext(ctx, bizra, "federation", "new", "--name", "bench", "--regions", "a", "--voters", fmt.Sprint(votersCount), "--out", dir) //nolint:gosec // the program that the caller built
	if out, err := c.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("make a federation: %w\n%s", err, out)
	}
	r := &region{}
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var first string
	for i := range votersCount {
		name := filepath.Join(dir, fmt.Sprintf("a-%d", i+1))
		cfg := proc.Config{Binary: bizra, Home: name, Log: name + ".log", Flags: forVoter(flags, i+1)}
		if i > 0 {
			cfg.Join = []string{first}
		}
		v, err := proc.Start(cfg)
		if err != nil {
			return nil, err
		}
		r.voters = append(r.voters, v)
		ready, err := v.Ready(ctx)
		if err != nil {
			return nil, err
		}
		if i == 0 {
			first = ready.Address
		}
		c, err := client.New(client.Config{URLs: []string{ready.HTTP}, Stale: true, RetriesMax: -1})
		if err != nil {
			return nil, err
		}
		r.clients = append(r.clients, c)
	}
	if err := r.findLeader(ctx); err != nil {
		return nil, err
	}
	if err := r.register(ctx, filepath.Join(dir, "operators", "a.key")); err != nil {
		return nil, err
	}
	return r, nil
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
		ready, err := r.voters[found].Ready(ctx)
		if err != nil {
			return err
		}
		r.leader, r.address = found, strings.TrimPrefix(ready.HTTP, "http://")
		return nil
	})
}

// register registers the agents with the operator's key.
func (r *region) register(ctx context.Context, operatorKey string) error {
	policy, err := r.clients[r.leader].Policy(ctx)
	if err != nil {
		return err
	}
	r.known = client.Context{PolicyHash: policy.PolicyHash, Region: policy.Region}
	key, err := pci.LoadKey(operatorKey)
	if err != nil {
		return err
	}
	operator := workload.Agent{Client: r.clients[r.leader], Signer: client.Sender{Key: key, AgentType: pci.AgentSAT}, Known: r.known, Record: &workload.Record{}}
	steps := make([]workload.Step, agentsCount)
	for i := range steps {
		key, err := pci.GenerateKey()
		if err != nil {
			return err
		}
		id := fmt.Sprintf("agent-%d", i)
		r.agents = append(r.agents, client.Sender{Key: key, AgentID: id})
		steps[i] = workload.RegisterStep(policy.Region, id, key.Public())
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

// sign creates the bodies of all requests of a load. The proofs open sessions, so that none depends on an earlier receipt.
func (r *region) sign(l load, round int) ([][]byte, error) {
	bodies := make([][]byte, l.Requests)
	var signers errgroup.Group
	signers.SetLimit(runtime.GOMAXPROCS(0))
	for n := range bodies {
		signers.Go(func() (err error) {
			bodies[n], err = r.body(l, round, n)
			return err
		})
	}
	return bodies, signers.Wait()
}

func (r *region) body(l load, round, n int) ([]byte, error) {
	var lines [][]byte
	for i := range l.PerRequest {
		agent := workload.Agent{Signer: r.agents[n%len(r.agents)], Known: r.known}
		env, err := agent.Sign(workload.OpenStep(r.known.Region, fmt.Sprintf("%d-%d-%d-%d", round, l.Clients*l.PerRequest, n, i)))
		if err != nil {
			return nil, err
		}
		lines = append(lines, env.Canonical())
	}
	return bytes.Join(lines, []byte{'\n'}), nil
}

func (r *region) ask(ctx context.Context, l load, round int) (ask, error) {
	if err := r.findLeader(ctx); err != nil {
		return nil, err
	}
	r.entries += int64(l.Requests * l.PerRequest)
	return r.askOver(&r.conns, r.address, l, round)
}

// askOver signs all proofs of a round in advance, and returns the function that submits them to a server.
func (r *region) askOver(conns *connections, address string, l load, round int) (ask, error) {
	bodies, err := r.sign(l, round)
	if err == nil {
		err = conns.open(address, l.Clients)
	}
	return func(ctx context.Context, c, n int) error {
		return (*conns)[c].submit(ctx, l.media(), bodies[n], l.PerRequest)
	}, err
}

func (r *region) pids() []int {
	pids := make([]int, len(r.voters))
	for i, v := range r.voters {
		pids[i] = v.PID()
	}
	return pids
}

// settle waits until every voter has exactly the entries that were acknowledged, and the same root.
func (r *region) settle(ctx context.Context) error {
	return await(ctx, "the voters to have the same ledger", func(ctx context.Context) error {
		root := ""
		for i, c := range r.clients {
			s, err := c.Status(ctx)
			if err != nil {
				return err
			}
			if s.Ledger.Size != r.entries {
				return fmt.Errorf("voter %d has %d entries, %d were acknowledged", i+1, s.Ledger.Size, r.entries)
			}
			if root != "" && s.Ledger.Root != root {
				return fmt.Errorf("voter %d has root %s, another %s", i+1, s.Ledger.Root, root)
			}
			root = s.Ledger.Root
		}
		return nil
	})
}

func (r *region) close() {
	r.conns.close()
	for _, c := range r.clients {
		c.Close()
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, v := range r.voters {
		if v.Stop(ctx) != nil {
			v.End()
		}
	}
}

// connection is a minimal HTTP/1.1 client. It saves processor time, because clients and servers share the processors.
type connection struct {
	conn    net.Conn
	answers *bufio.Reader
	request []byte
}

func connect(address string) (*connection, error) {
	c, err := net.DialTimeout("tcp", address, patience)
	if err != nil {
		return nil, fmt.Errorf("connect to the region: %w", err)
	}
	return &connection{conn: c, answers: bufio.NewReader(c)}, nil
}

// connections contains the connections of one round. Each round opens new ones, because servers close connections that are
// idle while other systems are measured.
type connections []*connection

// open replaces the connections by n new ones.
func (c *connections) open(address string, n int) error {
	c.close()
	for *c = nil; len(*c) < n; {
		one, err := connect(address)
		if err != nil {
			return err
		}
		*c = append(*c, one)
	}
	return nil
}

// close closes all connections. No requests are pending.
func (c connections) close() {
	for _, one := range c {
		_ = one.conn.Close()
	}
}

// errAgain is returned if the region did not decide, for example because it has no leader.
var errAgain = errors.New("the region has not decided")

// submit submits proofs, and repeats this while the region does not decide. On a very busy machine, a region can lose its
// leader for a moment.
func (c *connection) submit(ctx context.Context, media string, body []byte, proofs int) error {
	for began := time.Now(); ; {
		err := c.post(media, body, proofs)
		if !errors.Is(err, errAgain) || time.Since(began) > patience || periodic.Sleep(ctx, 50*time.Millisecond) != nil {
			return err
		}
	}
}

// post submits proofs once and checks that each was accepted.
func (c *connection) post(media string, body []byte, proofs int) error {
	c.request = fmt.Appendf(c.request[:0], "POST /v1/proofs HTTP/1.1\r\nHost: bench\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n", media, len(body))
	c.request = append(c.request, body...)
	if _, err := c.conn.Write(c.request); err != nil {
		return err
	}
	res, err := http.ReadResponse(c.answers, nil)
	if err != nil {
		return err
	}
	answer, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil {
		return err
	}
	if res.StatusCode == http.StatusServiceUnavailable {
		return fmt.Errorf("%w: %.400s", errAgain, answer)
	}
	// On a slow machine, a proof can be attested before its receipt is written, so its finality is not always "committed".
	if got := bytes.Count(answer, []byte(`"code":0,`)); res.StatusCode != http.StatusOK || got != proofs {
		return fmt.Errorf("%s: %d of %d proofs accepted: %.400s", res.Status, got, proofs, answer)
	}
	return nil
}
