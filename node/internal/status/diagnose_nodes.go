package status

import (
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// namedMax limits the nodes or regions that one finding names.
const namedMax = 10

// formatNames returns names for a sentence, such as "a, b and c" or "a, b and 3 others".
func formatNames(names []string) string {
	if more := len(names) - namedMax; more > 0 {
		return strings.Join(names[:namedMax], ", ") + " and " + format.Count(more, "other", "others")
	}
	return format.List(names)
}

// formatNamesWithNoun is [formatNames] after a noun, such as "region a" or "regions a and b".
func formatNamesWithNoun(noun string, names []string) string {
	if len(names) > 1 {
		noun += "s"
	}
	return noun + " " + formatNames(names)
}

// nodesIn returns the names of the nodes with a role and a state.
func (d *diagnosis) nodesIn(role, state string) (names []string) {
	for _, node := range d.Nodes {
		if node.Role == role && node.State == state {
			names = append(names, node.Name)
		}
	}
	return names
}

// checkUnknownStatus finds what a ready node cannot tell about its region. Silence about that would read as good
// health.
func (d *diagnosis) checkUnknownStatus() {
	if !d.Ready {
		return // see checkReadiness
	}

	if d.Unconfirmed != "" {
		d.addUncertain("unconfirmed", wire.SeverityUnknown, d.Node+" cannot confirm that it is up to date",
			"Its data may be stale because "+d.Unconfirmed+".", "Try again, or query another node.")
	}
	if unknown := d.nodesIn(wire.RoleVoter, wire.NodeUnknown); len(unknown) > 0 {
		d.add("voter-unknown", wire.SeverityUnknown, d.Node+" cannot determine the state of "+formatNames(unknown),
			"It has no connection and no current report from another voter.",
			"Check again in a minute, or query a voter.")
	}
}

// checkReadReplicas finds the read replicas that the ledger admits, and that are not up or do not follow.
func (d *diagnosis) checkReadReplicas() {
	var outOfSync []string
	for _, node := range d.Nodes {
		if node.OutOfSync {
			outOfSync = append(outOfSync, node.Name)
		}
	}
	if len(outOfSync) > 0 && d.Ready {
		d.add("read-replica-out-of-sync", wire.SeverityWarning,
			"The ledger of "+formatNamesWithNoun("read replica", outOfSync)+" is out of sync",
			"It is more than a minute behind the region’s ledger, or ahead of it. It is either catching up "+
				"or has forked.",
			"Run `bizra status` on "+outOfSync[0]+".")
	}

	missing := d.nodesIn(wire.RoleReadReplica, wire.NodeDown)

	// A voter receives every heartbeat. A read replica learns only of a limited number of its kind.
	if d.Role == wire.RoleVoter {
		missing = append(missing, d.nodesIn(wire.RoleReadReplica, wire.NodeUnknown)...)
	}

	if len(missing) > 0 && d.Ready {
		d.add("read-replica-silent", wire.SeverityNotice,
			"No heartbeat from "+formatNamesWithNoun("read replica", missing),
			"The region does not depend on read replicas, but their clients do.",
			"Restart each one, or revoke it if it is permanently gone, as in `bizra access revoke "+missing[0]+"`.")
	}
}

// checkSameRetention finds voters that keep different entries, for example because one was replaced by a node with the
// default options.
func (d *diagnosis) checkSameRetention() {
	byOptions := map[string][]string{}
	for _, voter := range d.Voters {
		if voter.Retention != "" {
			byOptions[voter.Retention] = append(byOptions[voter.Retention], voter.Name)
		}
	}

	if len(byOptions) > 1 {
		d.add("retention-differs", wire.SeverityWarning,
			"The voters of region "+d.Region+" have different retention settings",
			"Results depend on which voter a client queries: "+formatGroups(byOptions)+".",
			"Use the same `--keep` and `--archive` on all voters, and restart them one at a time.")
	}
}

// checkSameVersion finds an upgrade that is not complete.
func (d *diagnosis) checkSameVersion() {
	byVersion := map[string][]string{}
	for _, node := range d.Nodes {
		if node.Version != "" {
			byVersion[node.Version] = append(byVersion[node.Version], node.Name)
		}
	}

	if len(byVersion) > 1 {
		d.add("versions-differ", wire.SeverityWarning,
			"The nodes in region "+d.Region+" are running different versions",
			"Versions in use: "+formatGroups(byVersion)+".",
			"Install the same version on all nodes. New rules are not activated until you do.")
	}
}

// formatGroups says which nodes have which value, such as "v1 on a-2; v2 on a-1 and a-3".
func formatGroups(byValue map[string][]string) string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(byValue)) {
		parts = append(parts, value+" on "+formatNames(byValue[value]))
	}
	return strings.Join(parts[:min(len(parts), namedMax)], "; ")
}

// checkRecords finds the machines whose records have not arrived.
func (d *diagnosis) checkRecords() {
	if len(d.Gaps) > 0 {
		d.add("records-missing", wire.SeverityWarning,
			"Records are missing from "+format.Count(len(d.Gaps), "machine", "machines"),
			"Some calls may have run without being recorded in the ledger.",
			"Run `bizra doctor` on the machines that `bizra status` lists.")
	}
}

// checkDenials reports what would open the breaker of an agent without instances. It is only a notice, because a rule
// may deny calls all day as intended.
func (d *diagnosis) checkDenials() {
	if len(d.FrequentlyDenied) > 0 {
		d.add("frequent-denials", wire.SeverityNotice,
			"Rules frequently deny calls of "+format.List(d.FrequentlyDenied),
			"Other calls still run, because denials do not open the circuit breaker of an agent with instances.",
			"Run `bizra log --verdict denied,held` to see whether a user is probing the agent or a rule is too "+
				"strict.")
	}
}
