package homedir

import (
	"slices"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
)

// Status describes a home.
type Status struct {
	Dir       string            `json:"dir"`
	Mode      string            `json:"mode"`
	Protected bool              `json:"protected"`          // settings need the approver's signature
	Unsigned  []settings.Change `json:"unsigned,omitempty"` // changes without it, which are not active
	Nodes     []string          `json:"nodes"`
	Record    string            `json:"record"`
	Region    string            `json:"region,omitempty"`   // of the constitution in use; "" for the built-in one
	Unproven  string            `json:"unproven,omitempty"` // see [settings.Policy.Unproven]
	Unsent    []outbox.Unsent   `json:"unsent"`             // records in the outbox, oldest first
	Rejected  int               `json:"rejected"`           // copies of records that the region did not take in full
	Denied    map[string]string `json:"denied,omitempty"`   // why all calls of an agent are denied, by agent_id
	Decisions map[string]int    `json:"decisions"`          // of the latest 1000 calls, as are the fields below
	Errors    int               `json:"errors"`
	P50Micros int64             `json:"decision_p50_us"`
	P99Micros int64             `json:"decision_p99_us"`
}

// Status returns the status of the home.
func (h *Home) Status() (*Status, error) {
	policy, err := h.Policy()
	if err != nil {
		return nil, err
	}
	unsent, denied, err := h.Outbox().Status()
	if err != nil {
		return nil, err
	}

	status := &Status{
		Dir:       h.Dir,
		Mode:      h.Config.Mode,
		Protected: h.IsProtected(),
		Unsigned:  h.UnsignedChanges(policy),
		Nodes:     h.Config.Nodes,
		Record:    h.Config.Record,
		Region:    policy.Region,
		Unproven:  policy.Unproven,
		Unsent:    unsent,
		Rejected:  len(h.Glob(outbox.DirRejected, "*")),
		Denied:    denied,
		Decisions: map[string]int{},
	}
	err = status.countDecisions(h)
	return status, err
}

// callsCounted is the number of calls in the statistics of a status.
const callsCounted = 1000

func (s *Status) countDecisions(h *Home) error {
	var took []int64
	for record, err := range h.Store.Records() {
		if err != nil {
			return err
		}
		if len(took) == callsCounted {
			break
		}
		if record.Decision != "" {
			s.Decisions[string(record.Decision)]++
			took = append(took, record.Micros)
		}
		if record.Error != "" {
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
