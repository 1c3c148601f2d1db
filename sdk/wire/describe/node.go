package describe

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Headline summarizes findings based on the most severe one. It is shown by `bizra status`, `bizra doctor`, and the
// Network page.
func Headline(findings []wire.Finding) string {
	worst := wire.SeverityOK
	for _, found := range findings {
		if found.Severity.Compare(worst) > 0 {
			worst = found.Severity
		}
	}

	switch worst {
	case wire.SeverityFault:
		return "Needs attention now."
	case wire.SeverityWarning:
		return "Needs attention today."
	case wire.SeverityUnknown:
		return "Health could not be fully determined."
	case wire.SeverityNotice:
		return "Needs attention this week."
	default:
		return "Everything is healthy."
	}
}

// SigningRegions describes how many regions are signing the checkpoints of a node's region, as in "3 of 4". It returns
// "" if the node cannot determine the number.
func SigningRegions(s *wire.Status) string {
	count, exact := s.Signing()
	if !exact {
		return ""
	}
	return fmt.Sprintf("%d of %d", count, len(s.Regions)+1)
}

// Quorum returns a sentence stating whether enough regions are signing the checkpoints of a node's region.
func Quorum(s *wire.Status) string {
	quorum := s.Attestation.Needed + 1
	switch count, exact := s.Signing(); {
	case exact:
		return fmt.Sprintf("%s regions are signing; a certificate requires %d.", SigningRegions(s), quorum)
	case count < quorum:
		return fmt.Sprintf("Too few regions are signing; a certificate requires %d.", quorum)
	default:
		return "The number of signing regions is unknown."
	}
}

// Urgency describes how soon a finding in a node's status needs attention.
func Urgency(severity wire.Severity) string {
	switch severity {
	case wire.SeverityFault:
		return "Now"
	case wire.SeverityWarning:
		return "Today"
	case wire.SeverityUnknown:
		return "Unknown"
	default:
		return "This week"
	}
}

// Advice returns a finding's advice. If the finding is inconclusive, it adds how to determine the cause.
func Advice(finding wire.Finding) string {
	if finding.Inconclusive {
		return finding.Advice + " Run `bizra doctor` to check for network problems."
	}
	return finding.Advice
}

// MovedVotersAdvice returns advice for a node that cannot reach its voters, in case their addresses have changed.
func MovedVotersAdvice(node string) string {
	return "If the servers have moved, restart " + node + " with `--join MULTIADDR`, using a voter's address."
}

// JoinAddress returns a voter's multiaddr for `bizra node --join`, preferring one that other machines can reach. It
// returns "" if the status contains no address.
func JoinAddress(s *wire.Status) string {
	var addresses []string
	if s.Role == wire.RoleVoter && !s.Removed {
		addresses = slices.Clone(s.Addresses)
	}

	// Without a leader, a read replica does not learn that a voter is down. So prefer the voters with the highest term:
	// a voter whose term is known has responded.
	voters := slices.Clone(s.Voters)
	slices.SortStableFunc(voters, func(a, b wire.VoterStatus) int { return cmp.Compare(b.Term, a.Term) })
	for _, voter := range voters {
		mayBeDown := slices.ContainsFunc(s.Nodes, func(n wire.NodeStatus) bool {
			return n.NodeKey == voter.NodeKey && n.State != wire.NodeUp
		})
		if voter.Suffrage != wire.RoleVoter || voter.Silent || mayBeDown {
			continue
		}
		for _, address := range voter.Addresses {
			addresses = append(addresses, address+"/p2p/"+voter.PeerID)
		}
	}

	for _, address := range addresses {
		if !strings.HasPrefix(address, "/ip4/127.") && !strings.HasPrefix(address, "/ip6/::1/") {
			return address
		}
	}
	return cmp.Or(addresses...)
}

// Disk returns a one-line summary of disk usage, growth, and projected usage.
func Disk(disk *wire.DiskStatus) string {
	text := format.Bytes(disk.UsedBytes) + " used, " + format.Bytes(disk.FreeBytes) + " free; "
	switch {
	case disk.GrowthBytes == nil:
		return text + "growth rate available after 10 minutes"
	case *disk.GrowthBytes <= 0:
		return text + "not growing"
	}

	text += "growing by " + format.Bytes(*disk.GrowthBytes) + " per day"
	if disk.SteadyBytes > 0 {
		text += ", to about " + format.Bytes(disk.SteadyBytes)
	}
	if disk.FullOn != "" {
		text += "; full on " + disk.FullOn
	}
	return text
}

// Retention returns a one-line summary of the entries a node retains and of anything blocking pruning.
func Retention(s *wire.Status) string {
	text := "all entries"
	if s.Retention.KeepDays > 0 {
		text = format.Count(s.Retention.KeepDays, "day", "days")
	}
	if s.Retention.RaisedByHistory {
		text += " (limits.history_days exceeds --keep)"
	}
	if s.Ledger.First > 0 {
		text += fmt.Sprintf(", from entry %d onward", s.Ledger.First)
	}
	if s.Retention.Archive != "" {
		text += "; archive: " + s.Retention.Archive
	}
	if s.Retention.Reason != "" {
		text += "; paused because " + s.Retention.Reason
	}
	return text
}

// SetAside describes how much of a region's ledger a node has set aside.
func SetAside(aside wire.SetAside) string {
	return fmt.Sprintf("%s of region %s (%s)",
		format.Count(aside.Stores, "old copy", "old copies"), aside.Region, format.Bytes(aside.Bytes))
}

// PurgeCommand returns the command that deletes the set-aside data, quoted for use in a message.
func PurgeCommand(aside wire.SetAside) string { return "`bizra ledger purge " + aside.Region + "`" }
