package report

import "slices"

// Tree describes a run of many federations.
type Tree struct {
	NodesAlive int     `json:"nodes_alive"`     // in this process
	Share      string  `json:"share,omitempty"` // I/N, if only some leaves ran
	Replayed   int     `json:"shares_replayed"` // 0 if the leaves ran in this process
	Levels     []Level `json:"levels"`          // from the root down
	Fork       string  `json:"fork,omitempty"`  // what a thief tried, and what happened
}

// Level describes the federations of one depth.
type Level struct {
	Name        string    `json:"name"`
	Depth       int       `json:"depth"` // 1 is the root
	Federations int       `json:"federations"`
	Regions     int       `json:"regions"` // of each
	Nodes       int       `json:"nodes"`   // of all
	Anchors     int       `json:"anchors"` // that their parents accepted
	ToRootMS    Quantiles `json:"to_root_ms"`
	Bundles     int       `json:"bundles"`        // verified with the root's document
	BundleBytes int       `json:"bundle_bytes"`   // of the largest
	Entries     int64     `json:"ledger_entries"` // of the longest ledger under a bundle
}

// where continues "10 nodes in 4 regions".
func (t *Tree) where(nodes int) string {
	federations := 0
	for _, l := range t.Levels {
		federations += l.Federations
	}
	text := " of " + count(federations, "federation")
	if t.NodesAlive < nodes {
		text += " (not alive at the same time)"
	}
	return text
}

// Facts returns what the table and the page say about the tree.
func (t *Tree) Facts() (facts []Step) {
	for _, l := range t.Levels {
		text := sprintf("%s of %s; %s in all.",
			count(l.Federations, "federation"), count(l.Regions, "region"), count(l.Nodes, "node"))
		if l.Anchors > 0 {
			text += sprintf(" Their parents accepted %s.", count(l.Anchors, "anchor"))
		}
		if l.Bundles > 0 {
			text += sprintf(" %s of at most %d bytes verified with the root's document alone.",
				count(l.Bundles, "bundle"), l.BundleBytes)
		}
		facts = append(facts, Step{Title: l.Name, Text: text})
	}

	switch {
	case t.Fork != "":
		facts = append(facts, Step{Title: "fork", Text: t.Fork})
	case t.Share != "":
		facts = append(facts, Step{
			Title: "share",
			Text:  "This is share " + t.Share + ", without parents. When all shares have run, use --replay.",
		})
	case t.Replayed > 0:
		facts = append(facts, Step{
			Title: "replay",
			Text: sprintf("The leaves ran earlier, in %s, and nothing flowed down to them. Only the %d nodes of the parents were alive in this run.",
				count(t.Replayed, "share"), t.NodesAlive),
		})
	}

	return facts
}

// Add adds the counts of other federations. It takes only numbers, for the gates and promises that r has.
func (r *Report) Add(o *Report) {
	p := &r.Proofs
	q := o.Proofs
	*p = Proofs{
		p.Submitted + q.Submitted, p.Committed + q.Committed, p.Attested + q.Attested, p.Refused + q.Refused,
		p.Failed + q.Failed, p.Ignored + q.Ignored,
		p.Bad + q.Bad, p.Transitions + q.Transitions, p.Licensed + q.Licensed, p.Sessions + q.Sessions,
		p.Trades + q.Trades,
	}

	r.Nodes += o.Nodes
	r.Regions += o.Regions
	r.Voters += o.Voters
	r.Members += o.Members
	r.Routers += o.Routers
	r.Certificates += o.Certificates
	r.Working.Regions += o.Working.Regions
	r.Working.AtOnce += o.Working.AtOnce
	for gate := range r.RefusedByGate {
		r.RefusedByGate[gate] += o.RefusedByGate[gate]
	}

	if o.FatePassRate != nil && r.FatePassRate != nil {
		r.FatePassRate = new((*r.FatePassRate*float64(r.FateJudged) + *o.FatePassRate*float64(o.FateJudged)) / float64(max(1, r.FateJudged+o.FateJudged)))
	} else if o.FatePassRate != nil {
		r.FatePassRate = o.FatePassRate
	}

	r.FateJudged += o.FateJudged
	if o.Gini != nil && (r.Gini == nil || *o.Gini > *r.Gini) {
		r.Gini = o.Gini
	}

	for _, x := range o.Invariants {
		if i := slices.IndexFunc(r.Invariants, func(own Invariant) bool { return own.Name == x.Name }); i >= 0 {
			r.Invariants[i].Checks += x.Checks
			r.Invariants[i].Violations += x.Violations
		}
	}
}
