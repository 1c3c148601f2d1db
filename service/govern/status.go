package govern

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// HomeStatus describes a home.
type HomeStatus struct {
	Dir       string            `json:"dir"`
	Mode      string            `json:"mode"`
	Protected bool              `json:"protected"`          // settings need the approver's signature
	Unsigned  []Change          `json:"unsigned,omitempty"` // changes without it, which are not in force
	Nodes     []string          `json:"nodes"`
	Record    string            `json:"record"`
	Region    string            `json:"region,omitempty"` // region of the constitution in use; "" for the built-in one
	Unsent    []Unsent          `json:"unsent"`           // records in the outbox, oldest first
	Rejected  int               `json:"rejected"`         // copies of records that the region did not take in full
	Denied    map[string]string `json:"denied,omitempty"` // why all calls of an agent are denied, by agent_id
	Decisions map[string]int    `json:"decisions"`        // of the newest 1000 calls, as are the fields below
	Errors    int               `json:"errors"`
	P50Micros int64             `json:"decision_p50_us"`
	P99Micros int64             `json:"decision_p99_us"`
}

// Unsent is a record in the outbox.
type Unsent struct {
	Item    uint64 `json:"item"`
	Kind    string `json:"kind"`
	Tool    string `json:"tool,omitempty"`
	At      string `json:"at"`
	Problem string `json:"problem,omitempty"`
}

// Status returns the status of the home.
func (g *Governor) Status() (*HomeStatus, error) {
	s := &HomeStatus{
		Dir:       g.Dir,
		Mode:      g.Config.Mode,
		Nodes:     g.Config.Nodes,
		Record:    g.Config.Record,
		Unsent:    []Unsent{},
		Decisions: map[string]int{},
	}

	p, err := g.Policy()
	if err != nil {
		return nil, err
	}

	s.Region, s.Protected, s.Unsigned = p.Region, g.Protected(), g.Unsigned(p)
	var pauses map[string]pause
	if err := g.outbox.look(func(b *backlog) { pauses = maps.Clone(b.Pauses) }); err != nil {
		return nil, err
	}
	if s.Mode != Observe {
		s.Denied = g.refusals(pauses)
	}

	err = g.each(func(i *OutboxItem) error {
		s.Unsent = append(s.Unsent, Unsent{
			i.Seq, i.Kind, i.Tool, i.At, cmp.Or(pauses[i.Agent].Problem, pauses[""].Problem),
		})
		delete(pauses, i.Agent) // only the oldest record that a pause holds back shows it
		delete(pauses, "")
		return nil
	})
	if err != nil {
		return nil, err
	}

	s.Rejected = len(g.glob(dirRejected, "*"))
	err = s.count(g)
	return s, err
}

// Agents returns the agent_ids that have records in the outbox, or a key in this region or in the former one, sorted.
func (g *Governor) Agents(former string) ([]string, error) {
	ids := map[string]bool{}
	add := func(id string) {
		_, agent, _ := strings.Cut(id, ".")
		ids[g.AgentID(agent)] = true // made anew, because it goes into a command for an operator, and an agent may have changed the file
	}
	for _, file := range append(g.glob(dirKeys, "*.key"), g.glob(dirKeys+"-"+former, "*.key")...) {
		add(strings.TrimSuffix(filepath.Base(file), ".key"))
	}

	err := g.each(func(i *OutboxItem) error {
		add(i.Agent)
		return nil
	})
	return slices.Sorted(maps.Keys(ids)), err
}

// heldBack returns a message if the region accepts the next record only later, for example because the agent's quota is
// used up. Otherwise it returns "".
func (g *Governor) heldBack() (message string) {
	_ = g.outbox.look(func(b *backlog) { // `bizra hook status` shows errors and short waits
		for _, agent := range slices.Sorted(maps.Keys(b.Pauses)) {
			if p := b.Pauses[agent]; message == "" && !p.Denies && b.Items > 0 && time.Until(p.Until) > pauseRefused {
				message = fmt.Sprintf("The region does not accept %d records of bizra yet. None is lost, and you can continue to work. %s", b.Items, p.Problem)
			}
		}
	})
	return message
}

// callsCounted is the number of calls in the statistics of a status.
const callsCounted = 1000

func (s *HomeStatus) count(h *Governor) error {
	var took []int64
	for r, err := range h.Records() {
		if err != nil {
			return err
		}
		if len(took) == callsCounted {
			break
		}
		if r.Decision != "" {
			s.Decisions[string(r.Decision)]++
			took = append(took, r.Micros)
		}
		if r.Error != "" {
			s.Errors++
		}
	}

	slices.Sort(took)
	if len(took) > 0 {
		s.P50Micros = took[len(took)/2]
		s.P99Micros = took[len(took)*99/100]
	}
	return nil
}
