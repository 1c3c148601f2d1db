package localapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/pool"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const healthValid = 15 * time.Second

// LocalUIConfig returns the configuration of the pages about this machine's agents. region configures their client for
// the region.
func LocalUIConfig(calls *calllog.Log, region client.Config) ui.Config {
	home := calls.Home
	dir := homedir.Dir(calls.Home.Dir)
	cfg := ui.Config{
		Region:      home.Connect(region),
		Calls:       checkedCalls{calls},
		OwnRules:    func() []effect.Rule { return personRules(home) },
		Backends:    backendsOf(home),
		Memories:    memory.OfPerson(home, ""),
		Unreachable: "Run `bizra up`, or `bizra status` to see why.",
	}
	if dir.Has(homedir.Region, datadir.FileDocument) && !dir.Has(settings.FileTeam) {
		cfg.Document = format.Path(dir.Path(homedir.Region, datadir.FileDocument))
	}
	return cfg
}

// personRules returns the person's layer as it is now. `bizra doctor` reports why it cannot be read.
func personRules(home *homedir.Home) []effect.Rule {
	current, err := home.Current()
	if err != nil {
		return nil
	}

	policy, err := current.Policy()
	if err != nil || policy.Person == nil {
		return nil
	}
	return policy.Person.Rules
}

// backendsOf returns a value for [ui.Config.Backends]. An open page is made again and again, so it reuses the result
// for a while.
func backendsOf(home *homedir.Home) func(context.Context) ([]ui.Backend, error) {
	registry := models.New(models.Options{Dir: home.Dir, Config: home.Models, Peer: new(pool.Peers).TransportTo})
	var mu sync.Mutex
	var list []ui.Backend
	var asked time.Time
	return func(ctx context.Context) ([]ui.Backend, error) {
		mu.Lock()
		defer mu.Unlock()

		if time.Since(asked) < healthValid {
			return list, nil
		}

		l, err := registry.List(context.WithoutCancel(ctx)) // a closed tab must not make the backends look down
		if err != nil {
			return nil, err
		}

		list = nil
		asked = time.Now()
		for _, b := range l.Backends {
			list = append(list, ui.Backend{Name: b.Name, Tier: b.Tier, Health: b.Health, Problem: b.Problem})
		}
		return list, nil
	}
}

// ServeUI serves pages on a port of 127.0.0.1 until the context ends. It calls offer with an address that admits one
// browser, and leads it to the path first.
func ServeUI(ctx context.Context, cfg ui.Config, port, first string, offer func(address string) error) error {
	pages, err := ui.New(cfg)
	if err != nil {
		return err
	}

	l, err := net.Listen("tcp4", net.JoinHostPort("127.0.0.1", port))
	if err != nil {
		return fmt.Errorf("serve the pages: %w", err)
	}

	a := newAccess(l.Addr().String(), first, pages)
	if err := offer(a.address()); err != nil {
		return errors.Join(err, l.Close())
	}
	return Serve(ctx, ownListener{l, isOwn}, a, cfg.Log)
}

// checkedCalls applies [calllog.Log.Check] to the calls that it returns.
type checkedCalls struct{ *calllog.Log }

func (c checkedCalls) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	a, err := c.Log.List(ctx, q)
	if err == nil {
		c.Check(ctx, a.Calls)
	}
	return a, err
}

func (c checkedCalls) Get(ctx context.Context, id string) (*wire.Call, error) {
	call, err := c.Log.Get(ctx, id)
	if err != nil {
		return nil, err
	}
	one := []wire.Call{*call}
	c.Check(ctx, one)
	return &one[0], nil
}
