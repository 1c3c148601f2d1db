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

// describeExtent continues "10 nodes in 4 regions".
func (t *Tree) describeExtent(nodes int) string {
	federations := 0
	for _, l := range t.Levels {
		federations += l.Federations
	}
	text := " of " + formatCount(federations, "federation")
	if t.NodesAlive < nodes {
		text += " (not all running concurrently)"
	}
	return text
}

// Facts returns what the table and the page say about the tree.
func (t *Tree) Facts() (facts []Step) {
	for _, l := range t.Levels {
		text := sprintf("%s of %s; %s in total.",
			formatCount(l.Federations, "federation"), formatCount(l.Regions, "region"), formatCount(l.Nodes, "node"))
		if l.Anchors > 0 {
			text += sprintf(" Their parents accepted %s.", formatCount(l.Anchors, "anchor"))
		}
		if l.Bundles > 0 {
			text += sprintf(" %s of at most %d bytes verified using only the root's federation document.",
				formatCount(l.Bundles, "bundle"), l.BundleBytes)
		}
		facts = append(facts, Step{Title: l.Name, Text: text})
	}

	switch {
	case t.Fork != "":
		facts = append(facts, Step{Title: "fork", Text: t.Fork})
	case t.Share != "":
		facts = append(facts, Step{
			Title: "share",
			Text:  "This is share " + t.Share + ", without parents. After all shares have run, use --replay.",
		})
	case t.Replayed > 0:
		facts = append(facts, Step{
			Title: "replay",
			Text: sprintf("The leaves ran earlier, in %s, and received nothing from their parents. "+
				"Only the %d parent nodes were active in this run.",
				formatCount(t.Replayed, "share"), t.NodesAlive),
		})
	}

	return facts
}

func (p *Proofs) add(other Proofs) {
	p.Submitted += other.Submitted
	p.Committed += other.Committed
	p.Attested += other.Attested
	p.Denied += other.Denied
	p.Declined += other.Declined
	p.Failed += other.Failed
	p.Ignored += other.Ignored
	p.Bad += other.Bad
	p.Transitions += other.Transitions
	p.Licensed += other.Licensed
	p.Sessions += other.Sessions
	p.Trades += other.Trades
}

// Add adds the counts of other federations. It takes only numbers, for the gates and invariants that r has.
func (r *Report) Add(other *Report) {
	r.Proofs.add(other.Proofs)

	r.Nodes += other.Nodes
	r.Regions += other.Regions
	r.Voters += other.Voters
	r.ReadReplicas += other.ReadReplicas
	r.Routers += other.Routers
	r.Certificates += other.Certificates
	r.Working.Regions += other.Working.Regions
	r.Working.AtOnce += other.Working.AtOnce
	for gate := range r.DeniedByGate {
		r.DeniedByGate[gate] += other.DeniedByGate[gate]
	}

	r.Epochs = append(r.Epochs, other.Epochs...)

	for _, x := range other.Invariants {
		if i := slices.IndexFunc(r.Invariants, func(own Invariant) bool { return own.Name == x.Name }); i >= 0 {
			r.Invariants[i].Checks += x.Checks
			r.Invariants[i].Violations += x.Violations
		}
	}
}
