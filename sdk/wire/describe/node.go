package describe

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// Headline sums up findings by the most severe one. `bizra status`, `bizra doctor` and the Network page all show it.
func Headline(findings []wire.Finding) string {
	worst := wire.SeverityOK
	for _, found := range findings {
		if found.Severity.Compare(worst) > 0 {
			worst = found.Severity
		}
	}

	switch worst {
	case wire.SeverityFault:
		return "Action is needed now."
	case wire.SeverityWarning:
		return "Action is needed today."
	case wire.SeverityUnknown:
		return "The state is not fully known."
	case wire.SeverityNotice:
		return "Action is needed this week."
	default:
		return "All is well."
	}
}

// Signing says how many regions sign the checkpoints of a node's region, such as "3 of 4". It returns "" if the node
// cannot tell.
func Signing(s *wire.Status) string {
	count, exact := s.Signing()
	if !exact {
		return ""
	}
	return fmt.Sprintf("%d of %d", count, len(s.Regions)+1)
}

// Quorum says in one sentence whether enough regions sign the checkpoints of a node's region.
func Quorum(s *wire.Status) string {
	quorum := s.Attestation.Needed + 1
	switch count, exact := s.Signing(); {
	case exact:
		return fmt.Sprintf("%s regions sign, and a certificate needs %d.", Signing(s), quorum)
	case count < quorum:
		return fmt.Sprintf("Fewer regions sign than the %d that a certificate needs.", quorum)
	default:
		return "It is unknown how many regions sign."
	}
}

// Urgency says how soon a finding of a node's status needs attention.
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

// Advice returns the advice of a finding. If that is a guess, it adds how to find the cause.
func Advice(finding wire.Finding) string {
	if finding.Inconclusive {
		return finding.Advice + " `bizra doctor` says whether the network is the cause."
	}
	return finding.Advice
}

// IfMoved returns the advice for a node that does not reach its voters, in case they have new addresses.
func IfMoved(node string) string {
	return "If the servers have moved, restart " + node + " with `--join MULTIADDR` of a voter."
}

// JoinAddress returns a voter's multiaddr for `bizra node --join`, if possible one that other machines can use. It
// returns "" if the status has none.
func JoinAddress(s *wire.Status) string {
	var addresses []string
	if s.Role == wire.RoleVoter && !s.Removed {
		addresses = slices.Clone(s.Addresses)
	}

	// Without a leader, a read replica does not learn that a voter is down. One that has told its term has responded.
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

// Disk returns the use of a disk, its growth and where that leads, in one line.
func Disk(disk *wire.DiskStatus) string {
	text := format.Bytes(disk.UsedBytes) + " used, " + format.Bytes(disk.FreeBytes) + " free; "
	switch {
	case disk.GrowthBytes == nil:
		return text + "growth is known after ten minutes"
	case *disk.GrowthBytes <= 0:
		return text + "does not grow"
	}

	text += "grows by " + format.Bytes(*disk.GrowthBytes) + " a day"
	if disk.SteadyBytes > 0 {
		text += ", to about " + format.Bytes(disk.SteadyBytes)
	}
	if disk.FullOn != "" {
		text += "; full on " + disk.FullOn
	}
	return text
}

// Retention says in one line which entries a node keeps, and why pruning waits.
func Retention(s *wire.Status) string {
	text := "all entries"
	if s.Retention.KeepDays > 0 {
		text = format.Count(s.Retention.KeepDays, "day", "days")
	}
	if s.Ledger.First > 0 {
		text += fmt.Sprintf(", from entry %d on", s.Ledger.First)
	}
	if s.Retention.Archive != "" {
		text += "; archive: " + s.Retention.Archive
	}
	if s.Retention.Reason != "" {
		text += "; waiting, because " + s.Retention.Reason
	}
	return text
}

// SetAside says how much of a region's ledger a node has set aside.
func SetAside(aside wire.SetAside) string {
	return fmt.Sprintf("%s of region %s (%s)",
		format.Count(aside.Stores, "old copy", "old copies"), aside.Region, format.Bytes(aside.Bytes))
}

// PurgeCommand returns the command that deletes what is set aside, for a text that people read.
func PurgeCommand(aside wire.SetAside) string { return "`bizra ledger purge " + aside.Region + "`" }
