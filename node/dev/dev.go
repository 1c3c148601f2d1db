// Package dev runs a whole federation in one process, for `bizra dev`. The nodes are the same as those of `bizra node`,
// and connect over loopback. Their ports persist across restarts. The package also logs the user in to every region,
// and can run example agents and two child federations.
package dev

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/userfile"
)

// Files that this package adds to the federation's directory.
const (
	FileMultiaddr   = "multiaddr"    // address of the first node
	FileApproverKey = "approver.key" // with which the user approves for their own agents, and for team finance
	filePorts       = "ports.json"
	dirReadReplica  = "example-replica" // data directory of the read replica that joins with the example agents
)

const (
	firstCredits = 1000 * market.Credit // of each owner
	retriesMax   = 30                   // of a request; enough for several elections
)

// marketRules returns the rules of each region's market.
func marketRules() *market.Rules {
	r := &market.Rules{Supply: 1_000_000 * market.Credit}
	r.Capacity[market.CPU] = 1000
	r.UnitPrice[market.CPU] = market.Credit / 10
	r.Capacity[market.GPU] = 64
	r.UnitPrice[market.GPU] = 2 * market.Credit
	return r
}

const (
	federationName = "dev"
	regionNames    = "abcdefghijklmnopqrstuvwxyz"
	// RegionsMax limits the regions of [Open].
	RegionsMax = len(regionNames)
)

// Open returns the document of the federation in a directory. If there is none, it creates one with these numbers of
// regions and voters.
func Open(dir string, regions, voters int) (*federation.Document, error) {
	return open(dir, federationName, regions, voters)
}

func open(dir, name string, regions, voters int) (*federation.Document, error) {
	path := filepath.Join(dir, datadir.FileDocument)
	if _, err := os.Stat(path); err != nil {
		if err := create(dir, name, regions, voters); err != nil {
			return nil, err
		}
	}

	doc, err := userfile.ReadDocument(path)
	if err == nil && (doc.Name != name || doc.Regions[0].Market == nil) {
		return nil, fmt.Errorf("the federation in %s was not created by `bizra dev`, which would open it to everyone: "+
			"run its nodes with `bizra node`, or specify a new directory with --data-dir",
			dir)
	}
	return doc, err
}

// create writes a federation that registers unknown agents, and names one finder.
func create(dir, name string, regions, voters int) error {
	finderKey, err := pci.GenerateKey()
	if err != nil {
		return err
	}
	law, err := constitution.Default()
	if err != nil {
		return err
	}
	law.Limits.OpenRegistration = true
	law.Finders = []string{fmt.Sprintf("%x", finderKey.Public())}

	shape := setup.Topology{Voters: voters, Operators: 1, Market: marketRules()}
	created, err := setup.NewFederation(name, law, shape, strings.Split(regionNames, "")[:regions]...)
	if err != nil {
		return err
	}
	if err := created.Write(dir); err != nil {
		return err
	}
	return finderKey.Save(filepath.Join(dir, fileFinderKey))
}

// Config configures a [Federation].
type Config struct {
	Dir      string // has the voters' data directories and the operators' keys
	Document *federation.Document
	// HTTP is HOST:PORT of the first node. The others take the next ports; with port 0, all take any free one. If it is
	// "", the nodes listen where they did before, or else on the first free ports from 8420 on.
	HTTP     string
	Tree     bool   // also run two children of the first region
	Visitors bool   // whoever opens the pages may decide about the calls of the example agents
	Version  string // of the program
	User     string // name of the user, who owns the login's agent and approves its calls; "" means "you"
	Log      *slog.Logger

	// Constitution replaces the active one, unless it is nil. The example's finder is added if there is room.
	Constitution *constitution.Constitution
}

// Federation is a running federation.
type Federation struct {
	Config
	Nodes    []*node.Node // in the order of the document
	Children []*Federation
	Adopted  bool // [Config.Constitution] differed from the active one, and has replaced it

	voters   map[string][]*node.Node   // by region
	clients  map[string]*client.Client // by region
	visitors map[string]*visitor       // by region
	ports    sync.Map                  // HTTP port of each region's first node; nodes read it while others start
}

// Start starts all nodes. It returns when they are ready and the user is logged in.
func Start(ctx context.Context, cfg Config) (*Federation, error) {
	if used, _ := datadir.InUse(filepath.Join(cfg.Dir, cfg.Document.Regions[0].Voters[0].Name)); used {
		return nil, fmt.Errorf(
			"`bizra dev` is already running in %s: use that instance, stop it, or specify another directory "+
				"with --data-dir",
			cfg.Dir)
	}
	plan, err := readPorts(filepath.Join(cfg.Dir, filePorts), cfg.HTTP)
	if err != nil {
		return nil, err
	}
	return start(ctx, cfg, plan, nil)
}

// start starts a federation and its children. parent has the URLs of the parent's region, if there is one.
func start(ctx context.Context, cfg Config, plan *portPlan, parent []string) (*Federation, error) {
	f := &Federation{Config: cfg, clients: map[string]*client.Client{}}
	f.voters = map[string][]*node.Node{}
	f.visitors = map[string]*visitor{}

	err := f.startNodes(ctx, plan, parent)
	if err == nil {
		err = f.awaitReady(ctx)
	}
	if err == nil {
		err = f.updateConstitution(ctx)
	}
	if err == nil {
		err = f.logIn(ctx)
	}
	if err == nil {
		err = f.admitVisitors(ctx)
	}
	if err == nil && cfg.Tree {
		err = f.startChildren(ctx, plan)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// startNodes starts the voters. All join through the first one.
func (f *Federation) startNodes(ctx context.Context, plan *portPlan, parent []string) error {
	for _, region := range f.Document.Regions {
		var urls []string
		operator, err := f.operatorKey(region.Name)
		if err != nil {
			return err
		}

		var decides ui.Approvals
		if f.Visitors {
			f.visitors[region.Name] = new(visitor)
			decides = f.visitors[region.Name]
		}

		for _, v := range region.Voters {
			own := filepath.Join(f.Dir, v.Name)
			cfg := node.Config{
				DataDir:       own,
				Version:       f.Version,
				CallIndexPath: filepath.Join(own, datadir.FileCallIndex),
				Log:           f.Log,
				OpenAdmission: operator,
			}

			cfg.Raft.HeartbeatTimeout = patience
			cfg.Raft.ElectionTimeout = patience
			cfg.Raft.LeaseTimeout = patience
			cfg.Raft.StoreTimeout = node.SharedDiskStall
			cfg.API.RegionPort = f.portOf
			cfg.Parent = anchor.Parent{URLs: parent, Interval: anchorInterval}
			cfg.API.Open = true // these nodes are only for trying things out
			cfg.API.Visitor = decides
			if len(f.Nodes) > 0 {
				cfg.Join = f.Nodes[0].Addresses()
			}

			n, err := plan.start(ctx, f.NameOf(v.Name), cfg)
			if err != nil {
				return err
			}
			f.Nodes = append(f.Nodes, n)
			f.voters[region.Name] = append(f.voters[region.Name], n)
			urls = append(urls, n.HTTPAddress())
		}

		_, port, _ := net.SplitHostPort(strings.TrimPrefix(urls[0], "http://"))
		f.ports.Store(region.Name, port)
		if f.clients[region.Name], err = client.New(client.Config{URLs: urls, RetriesMax: retriesMax}); err != nil {
			return err
		}
	}
	return errors.Join(plan.save(),
		durable.Replace(filepath.Join(f.Dir, FileMultiaddr), []byte(f.Nodes[0].Addresses()[0]+"\n")))
}

// slowStart is how long the nodes may take to become ready before the user is told why they are not.
const slowStart = 15 * time.Second

// awaitReady waits until all nodes can serve. They may need an invited voter, which the user must start separately.
func (f *Federation) awaitReady(ctx context.Context) error {
	soon, cancel := context.WithTimeout(ctx, slowStart)
	defer cancel()

	err := node.AwaitReady(soon, f.Nodes...)
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	f.Log.Error("still waiting; if you invited a voter, start it too", "error", err)
	return node.AwaitReady(ctx, f.Nodes...)
}

// portOf returns the HTTP port of a region, or "" until it has started.
func (f *Federation) portOf(region string) string {
	stored, _ := f.ports.Load(region)
	port, _ := stored.(string)
	return port
}

// Close removes the logins and stops all nodes, including the child federations' nodes.
func (f *Federation) Close() error {
	err := f.logOut()
	for _, child := range f.Children {
		err = errors.Join(err, child.Close())
	}

	for _, c := range f.clients {
		if c != nil {
			c.Close()
		}
	}

	for _, n := range f.Nodes {
		err = errors.Join(err, n.Close())
	}
	return err
}

// FreeSession returns the id of a session that the first region does not have yet.
func (f *Federation) FreeSession(ctx context.Context) (string, error) {
	for n := 1; ; n++ {
		id := fmt.Sprint("try-", n)
		if _, err := f.clients[f.Document.Regions[0].Name].Session(ctx, id); errors.Is(err, wire.ErrNotFound) {
			return id, nil
		} else if err != nil {
			return "", err
		}
	}
}

// registerAgent returns the agent whose key is in a file of the federation's directory. At the first call, it creates
// the key, and the region's operator registers the agent and grants credits to its owner.
func (f *Federation) registerAgent(
	ctx context.Context, region, id, owner, file string, teams ...string,
) (client.Sender, error) {
	key, err := openKey(filepath.Join(f.Dir, file))
	if err != nil {
		return client.Sender{}, err
	}

	c := f.clients[region]
	agent := client.Sender{Key: key, AgentID: id}
	if _, err := c.Agent(ctx, agent.ID()); !errors.Is(err, wire.ErrNotFound) {
		return agent, err
	}

	operator, err := f.operatorKey(region)
	if err == nil { // pay first, so that no registered agent lacks credits after a crash
		_, err = operate.Pay(owner, firstCredits).Submit(ctx, c, client.Operator(operator))
	}
	if err == nil {
		_, err = operate.RegisterAgent(operate.Agent{
			ID:    agent.ID(),
			Type:  pci.AgentPAT,
			Owner: owner,
			Teams: teams,
			Key:   key.Public(),
		}).Submit(ctx, c, client.Operator(operator))
	}
	if err != nil {
		return agent, fmt.Errorf("register agent %s in region %s: %w", agent.ID(), region, err)
	}
	return agent, nil
}

func (f *Federation) operatorKey(region string) (pci.Signer, error) {
	return keyfile.Open(f.operatorKeyPath(region), nil)
}

func (f *Federation) operatorKeyPath(region string) string {
	return filepath.Join(f.Dir, setup.DirOperators, region+".key")
}

// openKey reads a key file, or creates it.
func openKey(path string) (pci.Signer, error) {
	if key, err := keyfile.Open(path, nil); !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	key, err := pci.GenerateKey()
	if err == nil {
		err = key.Save(path)
	}
	return key, err
}

// patience replaces Raft's timeouts. All voters run in one process, so one that is late is busy and not dead, and an
// election would only add work.
const patience = 2 * time.Second
