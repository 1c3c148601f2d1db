package patterns

import (
	"context"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// fakeRouter is a router that sends nothing.
type fakeRouter struct{ handler gossip.Handler }

func (s *fakeRouter) Handle(_ gossip.Kind, h gossip.Handler) { s.handler = h }

func (s *fakeRouter) Announce(gossip.Topic, []byte, time.Time) error { return nil }

func acceptAll(_ context.Context, _ *pci.Envelope, p *pattern.Pattern) gossip.Validation {
	return gossip.Validation{Result: gossip.Accept, Origin: p.Region}
}

func newTestStore(t testing.TB, change func(*Config)) (*Store, *fakeRouter) {
	t.Helper()
	g := &fakeRouter{}
	cfg := Config{
		Gossip:   g,
		Validate: acceptAll,
		Document: func() *federation.Document { return fsmtest.New(1, 1).Document },
		Wall:     func() time.Time { return time.UnixMilli(1000) },
	}
	if change != nil {
		change(&cfg)
	}

	s := New(cfg)
	return s, g
}

type signers struct {
	fed *fsmtest.Federation
	by  map[string]*fsmtest.Sender
}

// signPattern signs a pattern with a potential and a count of observations.
func (s *signers) signPattern(agent, name string, potential float64, observations, atMillis int64) *pci.Envelope {
	if s.by[agent] == nil {
		s.by[agent] = s.fed.Agent(agent, atMillis)
	}

	s.by[agent].NowMillis = atMillis
	p := pattern.Pattern{
		Region:       "a",
		Name:         name,
		Statement:    "it is so",
		Belief:       potential,
		Potential:    potential,
		Observations: observations,
	}

	return s.by[agent].Sign(action.PatternElevate, p.Data(), "")
}

func newSigners() *signers {
	return &signers{fsmtest.New(1, 1), make(map[string]*fsmtest.Sender)}
}

func listedPatterns(children int64, names ...string) (list []outcome.ListedPattern) {
	for _, name := range names {
		list = append(list, outcome.ListedPattern{Name: name, Statement: "it is so", Children: children})
	}
	return list
}
