package ui

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// When a problem needs attention.
const (
	now      = "Now"
	today    = "Today"
	thisWeek = "This week"
)

// ClockOffMax is how far clocks may differ. A leader whose clock is 2 s off gives up leadership.
const ClockOffMax = time.Second

// AskDoctor ends the advice for a problem whose cause the status does not show.
const AskDoctor = " `bizra doctor` says whether the network is the cause."

// Problem is something that needs a person: what is wrong, its consequences, and what to do.
type Problem struct{ When, Title, Text, Do string }

// Class returns the CSS class for the urgency.
func (p Problem) Class() string { return map[string]string{now: "stop", today: "wait"}[p.When] }

// Urgent reports whether the problem needs a person now.
func (p Problem) Urgent() bool { return p.When == now }

// CanWait reports whether the problem has no effect on the region's work yet.
func (p Problem) CanWait() bool { return p.When == thisWeek }

const (
	behindMax      = time.Minute // above this, a region's record counts as behind
	voterBehindMax = 10 * time.Second
	writeSlow      = 250 * time.Millisecond // from here on, a leader looks for a voter with a faster disk
	votersAdvised  = 3                      // the fewest of which one may fail
	diskLowTimes   = 4                      // warn if less than this multiple of the minimum free space is left
)

// problems lists everything that needs a person, the most urgent first.
func (h *Handler) problems(q *request) []Problem {
	if err := q.state.err; err != nil {
		return []Problem{
			{
				now, "The region does not answer",
				"Agents are still guarded on their machines, and their records wait there. " +
					format.Capitalize(reasonOf(err)),
				h.cfg.Unreachable,
			},
		}
	}
	return q.state.problems()
}

// Problems lists everything in a region that needs a person, the most urgent first.
func Problems(s *wire.Status) []Problem { return (&regionView{Status: s, at: time.Now()}).problems() }

func (s *regionView) problems() []Problem {
	if s.Removed {
		return []Problem{
			{
				now, s.Node + " is no longer a voter of region " + s.Region,
				"An operator removed it, and it receives no more records.",
				"Stop it, and destroy its disk, which has the region’s keys.",
			},
		}
	}

	list := slices.Concat(s.twinProblems(), s.ownProblems(), s.upkeepProblems(), s.voterProblems(),
		s.clockProblems(), s.slowVoterProblems(), s.federationProblems(), s.setAsideProblems())
	slices.SortStableFunc(list, func(a, b Problem) int { return urgency(a) - urgency(b) })
	return list
}

func urgency(p Problem) int { return slices.Index([]string{now, today, thisWeek}, p.When) }

func reasonOf(err error) string {
	text := err.Error()
	if p, ok := errors.AsType[*wire.Problem](err); ok && p.Detail != "" {
		text = p.Detail
	}
	return strings.TrimSuffix(text, ".") + "."
}

// ownProblems returns problems of the whole region and of the node that answers.
func (s *regionView) ownProblems() (list []Problem) {
	add := func(when, title, text, do string) { list = append(list, Problem{when, title, text, do}) }
	leaderless := s.Role == wire.RoleVoter && s.Raft.Leader == ""
	reason := format.Capitalize(strings.TrimSuffix(s.Reason, ".")) + "."
	switch {
	case leaderless && s.majorityAnswers():
		add(now, s.Node+" hears no leader", "Most voters run, so the region may work without it. "+reason,
			"Wait for an election. If this lasts, check its link to the leader."+AskDoctor)
	case leaderless:
		add(now, "No voter leads region "+s.Region,
			"So it seems to "+s.Node+". The region records nothing unless most of its voters reach each other. "+
				"Agents are still guarded, and their records wait.",
			"Start the voters that are down."+AskDoctor)
	case strings.HasPrefix(s.Reason, "the region refuses this member"):
		add(now, s.Node+" has no access", reason,
			"Stop it. If it should go on, run `bizra invite member`, and start a new node with that line.")
	case !s.Ready:
		add(now, s.Node+" is not ready", reason, "Wait a moment. If this lasts, see its log."+AskDoctor)
	}

	list = slices.Concat(list, s.diskProblems(), s.horizonProblems(), s.retentionProblems())

	if why := s.Attestation.Unsigned; why != "" {
		add(today, s.Node+" cannot sign for region "+s.Region,
			"Records are kept, but other regions attest them late while this node leads: "+why+".",
			"Make the key available, or let another voter lead: bizra region transfer-leader.")
	}
	if p := s.Parent; p != nil && p.Error != "" {
		add(today, "Region "+s.Region+" cannot anchor in its parent",
			"It goes on, but new entries do not reach the root: "+strings.TrimSuffix(p.Error, ".")+".",
			"If this lasts, ask the parent’s operators.")
	}
	if v := s.StateVersion; v.Newer > 0 {
		add(thisWeek, s.Node+" has an old version of bizra",
			"Other nodes know newer rules. It stops when these come into force.",
			"Install the version that the others have.")
	}
	return list
}

// majorityAnswers reports whether this voter and those that answer it could elect a leader.
func (s *regionView) majorityAnswers() bool {
	var voters, others int
	for _, v := range s.Voters {
		if v.Suffrage != wire.RoleVoter {
			continue
		}

		voters++
		if v.NodeKey != s.NodeKey && v.Term > 0 && !v.Silent {
			others++
		}
	}
	return others > 0 && others+1 > voters/2
}

// upkeepProblems returns problems of the node's configuration, and what expires soon.
func (s *regionView) upkeepProblems() (list []Problem) {
	if s.ReloadFailed {
		list = append(list, Problem{
			now, s.Node + " could not reload its configuration",
			"Tokens, readers and rules that you deleted have ended, but other changes may not be in force.",
			"See its log, correct the mistake, and reload or restart it.",
		})
	}

	if s.WordsOnly {
		list = append(list, Problem{
			thisWeek, "The embedding endpoint of " + s.Node + " fails", "Memories are found by their words alone.",
			"Start the endpoint. The node’s log has its error.",
		})
	}

	renew := map[string]string{
		wire.ExpiresCertificate: "Replace the file in its option tls-cert. The node uses the new one at once.",
		wire.ExpiresInvitation:  "Run `bizra invite member`, and start a new node with the line that it prints.",
	}
	for _, e := range s.Expiries {
		at, err := time.Parse(time.RFC3339, e.At)
		what := "The " + e.What + " of " + s.Node
		date := at.Format("2006-01-02 15:04 MST")
		switch left := at.Sub(s.at); {
		case err != nil || left >= wire.ExpiryWarningPeriod:
		case left <= 0:
			list = append(list, Problem{now, what + " expired on " + date, "Others refuse it.", renew[e.What]})
		case left < 24*time.Hour:
			list = append(list, Problem{today, what + " expires on " + date, "Others refuse it then.", renew[e.What]})
		default:
			list = append(list, Problem{
				thisWeek, what + " expires on " + date, "Others refuse it then.", renew[e.What],
			})
		}
	}

	return list
}

// twinProblems returns the nodes that run twice, and other generations of the region.
func (s *regionView) twinProblems() (list []Problem) {
	for _, t := range s.Twins {
		where := ", at " + t.First + " and at " + t.Second + " (last seen " + t.Seen + ")"
		p := Problem{
			now, "Two processes have the key of " + t.Name + where,
			"One of them runs from a copy of its home. The voters tell the second one to stop, " +
				"because it started later.",
			"Stop the copy and delete its home. If nobody made a copy, the key is stolen: " +
				"replace the voter, or revoke the member.",
		}
		if t.Kind == wire.TwinRegion {
			p = Problem{
				now, "Region " + s.Region + " runs twice" + where,
				"One of the two was recovered or restored. Both take records, and neither gets those of the other.",
				"Stop the one that should not run. Practice a restore only where the region cannot be reached.",
			}
		}

		list = append(list, p)
	}
	return list
}

// voterProblems returns problems of the region's voters.
func (s *regionView) voterProblems() (list []Problem) {
	var silent []string
	voters := 0
	for _, v := range s.Voters {
		if v.Suffrage == wire.SuffrageAwaited && v.Detail != "" {
			list = append(list, Problem{
				today, v.Name + " is not a voter yet", "The region waits for it: " + v.Detail + ".",
				"Start it if it does not run.",
			})
		}

		if v.Suffrage != wire.RoleVoter {
			continue
		}

		voters++
		if v.Silent {
			silent = append(silent, v.Name)
		}
	}

	// A laptop and `bizra dev` listen only on loopback, where more voters would fail together.
	if voters > 0 && voters < votersAdvised && slices.ContainsFunc(s.Addresses, leavesTheMachine) {
		list = append(list, Problem{
			thisWeek,
			"Region " + s.Region + " has only " + format.Count(voters, "voter", "voters") + ", so none may fail",
			"If a voter stops, the region records nothing.",
			fmt.Sprintf("Run `bizra invite voter --uses %d`.", votersAdvised-voters),
		})
	}

	if len(silent) == 0 || s.Raft.Leader == "" {
		return list
	}

	names := strings.Join(silent, " and ")
	p := Problem{
		s.urgencyOfLoss(), names + plural(len(silent), " does", " do") + " not answer",
		fmt.Sprintf("Region %s continues with %d of %d voters.", s.Region, voters-len(silent), voters),
		"Start " + names + " again, or replace " + plural(len(silent), "it", "them") + "." + AskDoctor,
	}

	if p.Urgent() {
		p.Text += " If one more stops, it records nothing."
	}
	return append(list, p)
}

// clockProblems returns the wrong clocks, and what an earlier one has left behind.
func (s *regionView) clockProblems() (list []Problem) {
	if ahead := time.Duration(s.Ledger.AheadMillis) * time.Millisecond; ahead > 0 {
		until := s.Ledger.AheadUntil.Time().Format("2006-01-02 15:04 MST")
		list = append(list, Problem{
			thisWeek, "Log time is " + format.Duration(ahead) + " ahead, until " + until,
			"The region’s clock was set back. Log time runs at half speed, so mutes and quotas last twice as long.",
			"Check that the clocks are right now. Programs find the time of day in a receipt’s clock_time.",
		})
	}

	const synchronize = "Synchronize the nodes’ clocks, for example with chrony."

	// All other clocks look wrong to a node whose own is.
	if off := time.Duration(s.ClockMillis) * time.Millisecond; off.Abs() > ClockOffMax {
		return append(list, Problem{
			today, "The clock of " + s.Node + " is wrong",
			"It is " + offset(off) + " compared with the voters that it reaches.", synchronize,
		})
	}

	for _, v := range s.Voters {
		if off := time.Duration(v.ClockMillis) * time.Millisecond; off.Abs() > ClockOffMax {
			list = append(list, Problem{
				today, "The clock of " + v.Name + " is wrong",
				"It is " + offset(off) + " compared with that of " + s.Node + ". Records carry the leader’s time.",
				synchronize,
			})
		}
	}
	return list
}

// slowVoterProblems returns the voters that answer, but would hold the region up if it needed them.
func (s *regionView) slowVoterProblems() (list []Problem) {
	for _, v := range s.Voters {
		write := time.Duration(v.WriteMillis) * time.Millisecond
		switch {
		case write >= writeSlow:
			list = append(list, Problem{
				today, "The disk of " + v.Name + " is slow",
				fmt.Sprintf("A write takes %v. Records wait for it whenever the region needs this voter.", write),
				"Find out what else uses that disk, or give it a faster one.",
			})
		case s.isBehind(&v):
			behind := time.Duration(v.BehindMillis) * time.Millisecond
			lacks := format.Count(s.Ledger.Size-v.Entries, "entry", "entries")
			list = append(list, Problem{
				s.urgencyOfLoss(), v.Name + " is " + lacks + " behind",
				"The oldest is from " + format.Duration(behind) + " ago. Until it has them, it cannot stand in for " +
					"another voter.",
				"Stop no other voter. If the number does not shrink within two minutes, its link is too slow or " +
					"broken: run `bizra doctor` on it.",
			})
		}
	}
	return list
}

func (s *regionView) isBehind(v *wire.VoterStatus) bool {
	// This node has measured the age with its own clock, which may be wrong.
	return v.Entries < s.Ledger.Size && v.BehindMillis-max(0, s.ClockMillis) > voterBehindMax.Milliseconds()
}

// urgencyOfLoss returns now if the region would stop without one of the voters that keep up.
func (s *regionView) urgencyOfLoss() string {
	var voters, lost int
	for _, v := range s.Voters {
		if v.Suffrage != wire.RoleVoter {
			continue
		}

		voters++
		if v.Silent || s.isBehind(&v) {
			lost++
		}
	}

	// The region needs a majority, so it can lose fewer than half of its voters.
	if lost > 0 && lost >= (voters-1)/2 {
		return now
	}
	return today
}

func offset(d time.Duration) string {
	if d < 0 {
		return format.Duration(-d) + " slow"
	}
	return format.Duration(d) + " fast"
}

// federationProblems returns problems of other regions.
func (s *regionView) federationProblems() (list []Problem) {
	add := func(when, title, text, do string) { list = append(list, Problem{when, title, text, do}) }

	// Each of the first three problems concerns all other regions at once, so they are not listed one by one.
	if s.Document.EndedBy > 0 {
		add(now, "Region "+s.Region+" is no longer a part of the federation",
			"The other regions have removed or replaced it, and no longer attest its calls.",
			"Ask their operators. If a new region took its place, use its nodes.")
		return list
	}

	if len(s.Regions) > 0 && !slices.ContainsFunc(s.Regions, func(r wire.RegionStatus) bool { return !r.Denied }) {
		add(today, "All other regions refuse "+s.Node,
			"They have removed region "+s.Region+", or do not know this node yet. Its calls are recorded, "+
				"but not attested.",
			"Ask their operators whether `bizra federation show` lists region "+s.Region+".")
		return list
	}

	if s.Local != nil && s.Local.Local {
		add(today, "No other region can be reached",
			"Region "+s.Region+" continues alone. Its records are attested later.", "Check the network of its nodes.")
		return list
	}

	for _, other := range s.Regions {
		isOld := max(other.AgeMillis, other.LagMillis) > behindMax.Milliseconds()
		switch {
		case other.Evidence:
			add(now, "Region "+other.Region+" signed two versions of its record that contradict each other",
				"The other regions no longer attest its records. Earlier certificates stay valid.",
				"Send its agents to another region, and ask its operators whether somebody restored a backup or "+
					"has their key.")
		case other.Unverified != "":
			add(now, "This region cannot verify the state of region "+other.Region,
				"It does not attest that ledger, because too few regions vouch for its snapshot.",
				"Bring back the regions that are down. If that does not help, follow the runbook "+
					"\"A state is unverified\".")
		case other.Unproven:
			add(now, "This region cannot prove that the ledger of region "+other.Region+" extends what it cosigned",
				"It does not attest that ledger.",
				"If this region was offline for months, follow the runbook \"A region needs a confirmation\". "+
					"Otherwise do not confirm anything, and ask the operators of "+other.Region+".")
		case other.Diverged != "":
			add(now, "The record of region "+other.Region+" breaks the rules",
				"This region repeated one of its decisions with another result, and no longer attests its records.",
				"Ask its operators which version of bizra they run.")
		case other.Refusal == wire.RefusalNotExtending:
			add(now, "The ledger of region "+other.Region+" contradicts this region's lock on it",
				"This region does not attest that ledger.",
				"Compare `bizra region lock "+other.Region+"` with the operators of the other regions.")
		case other.Refuses != "":
			add(now, "Region "+other.Region+" refuses to attest region "+s.Region,
				format.Capitalize(strings.TrimSuffix(other.Refuses, "."))+".", "Ask its operators.")
		case other.Blamed != "":
			add(today, "Most nodes of region "+other.Region+" send a record that cannot be repeated",
				"This region does not attest it until this ends.", "Ask its operators.")
		case other.Silent:
			add(today, "Region "+other.Region+" does not answer",
				"Until it answers, it attests no calls of this region, and this region attests none of its calls.",
				"Ask its operators, or check the network.")
		case other.EarlyUntil != "":
			add(today, "The clock of region "+other.Region+" is ahead of that of "+s.Node,
				"Its next entry is not attested here before "+other.EarlyUntil+".",
				"Check the clock of "+s.Node+". If it is right, tell the operators of that region.")
		case other.Reason != "" && isOld:
			add(today, s.Node+" does not follow region "+other.Region,
				"Its newest calls are not attested here: "+strings.TrimSuffix(other.Reason, ".")+".",
				"If this lasts, see the log of "+s.Node+".")
		case other.LagEntries > 0 && isOld:
			lacks := format.Count(other.LagEntries, "entry", "entries")
			add(today, "The mirror of region "+other.Region+" is "+lacks+" behind",
				"Its newest calls are not attested here yet.",
				"If the number does not shrink, check the link to that region, and the load and disk of "+s.Node+".")
		}
	}

	quiet := 0
	for i := range s.Regions {
		if s.Regions[i].Silent {
			quiet++
		}
	}

	// A single checkpoint often waits for a moment. This is a problem only if regions are missing.
	a := s.Attestation
	spare := len(s.Regions) - a.Needed
	waitsForSilent := a.Waiting == 1 && quiet > spare
	if len(a.Missing) > spare && (a.Waiting > 1 || waitsForSilent) {
		add(now, "New calls of region "+s.Region+" are not attested",
			"Regions "+strings.Join(a.Missing, " and ")+" are missing. The calls are recorded, "+
				"and are attested when enough regions are back.",
			"Ask the operators of these regions.")
	}
	return list
}

// leavesTheMachine reports whether a multiaddr is not one of the loopback interface.
func leavesTheMachine(address string) bool {
	return !strings.HasPrefix(address, "/ip4/127.") && !strings.HasPrefix(address, "/ip6/::1/")
}
