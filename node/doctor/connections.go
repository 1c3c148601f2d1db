package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// linkState is what lies between the examined node and a voter. It is also the code of a finding.
type linkState string

const (
	linkOpen       linkState = "link-open"
	linkNoWayBack  linkState = "no-way-back"  // the voter responds, but cannot open a connection to the node
	linkNoWayThere linkState = "no-way-there" // the voter responds, but the node cannot open a connection to it
	linkSlow       linkState = "link-slow"    // the voter accepts a connection, but does not respond in time
	linkDenied     linkState = wire.ProbeDenied
	linkClosed     linkState = wire.ProbePortClosed
	linkStranger   linkState = wire.ProbeWrongPeer
	linkNoAddress  linkState = wire.ProbeNoAddress
	linkDead       linkState = "link-dead" // nothing comes back
)

// classifyLink finds the state of a link.
func classifyLink(s *wire.Status, v *wire.VoterReachability) linkState {
	connects := v.To.Fault == ""
	responds := v.From.Cause != wire.ProbeNotAsked
	late := slices.ContainsFunc(s.Voters, func(o wire.VoterStatus) bool { return o.PeerID == v.PeerID && o.Silent })

	switch {
	case v.From.Cause == wire.ProbeDenied:
		return linkDenied
	case connects && !responds, responds && late:
		return linkSlow
	case connects && v.From.Fault == "":
		return linkOpen
	case connects:
		return linkNoWayBack
	case responds:
		return linkNoWayThere
	case v.To.Cause == wire.ProbePortClosed:
		return linkClosed
	case v.To.Cause == wire.ProbeNoAddress:
		return linkNoAddress
	case v.To.Cause == wire.ProbeWrongPeer:
		return linkStranger
	default:
		return linkDead
	}
}

// works reports whether requests and responses pass.
func (l linkState) works() bool { return l == linkOpen || l == linkNoWayBack || l == linkNoWayThere }

// checkConnections evaluates the links to the voters by what the node needs them for.
func (c *checker) checkConnections(found *facts) {
	own := found.status
	if own.Removed {
		return
	}

	var reached, dead []string
	for _, v := range found.voters {
		if state := classifyLink(own, &v); state.works() {
			reached = append(reached, v.Name)
		} else if state == linkDead {
			dead = append(dead, v.Name)
		}
	}

	// One broken network is more likely than several broken machines.
	if len(dead) > 1 && len(dead) == len(found.voters) && found.readErr != nil {
		c.fail("connections", "cut-off", own.Node+" is cut off: no response from "+strings.Join(dead, ", "),
			"Check the network and firewall rules of "+own.Node+", in both directions. Then check those machines. "+
				describe.MovedVotersAdvice(own.Node))
		return
	}

	isReadReplica := own.Role == wire.RoleReadReplica
	if isReadReplica && len(reached) > 0 {
		text := own.Node + " can reach " + strings.Join(reached,
			", ") + "; a read replica requires only one voter and no open port"
		c.pass("connections", text)
	}

	for _, v := range found.voters {
		state := classifyLink(own, &v)
		text, advice := describeLink(own, &v, state)
		switch {
		case isReadReplica && state.works():
		case isReadReplica && found.readErr == nil:
			// A firewall may hide voters from a read replica on purpose, but a closed port is news for the operator.
			if state == linkClosed {
				c.warn("connections", string(state), text, advice)
			}
		case state == linkOpen:
			c.pass("connections", text)
		case state.works():
			c.warn("connections", string(state), text, advice)
		default:
			c.fail("connections", string(state), text, advice)
		}
	}
}

// describeLink says what the state of a link means, and what to do.
func describeLink(self *wire.Status, voter *wire.VoterReachability, state linkState) (text, advice string) {
	switch state {
	case linkOpen:
		return fmt.Sprintf("%s and %s can reach each other at %s/p2p/%s and %s/p2p/%s",
			self.Node, voter.Name, voter.From.Address, self.PeerID, voter.To.Address, voter.PeerID), ""
	case linkNoWayBack:
		return describeOneWayLink(voter.Name, self.Node, voter.From.Fault)
	case linkNoWayThere:
		return describeOneWayLink(self.Node, voter.Name, voter.To.Fault)
	case linkSlow:
		return voter.Name + " is running, but its responses to " + self.Node + " are slow",
			"Check the bandwidth and latency between them, and the load on both machines."
	case linkDenied:
		return voter.Name + " is running but rejects " + self.Node,
			"The network is working. Ask an operator whether " + self.Node + " was revoked or removed."
	case linkClosed:
		return "nothing is listening at the address of " + voter.Name + ": " + voter.To.Fault,
			"Start " + voter.Name + " or replace it. If it is already running, check its --listen and " +
				"--announce flags. " +
				describe.MovedVotersAdvice(self.Node)
	case linkStranger:
		return "another node is using the address of " + voter.Name + ": " + voter.To.Fault,
			"Start " + voter.Name + " with its own data directory and --join. If the data directory is lost, " +
				"replace the voter. " +
				describe.MovedVotersAdvice(self.Node)
	case linkNoAddress:
		return self.Node + " has no address for " + voter.Name,
			"Start " + voter.Name + " with --join and a voter's address."
	default:
		return "no response from " + voter.Name + " to " + self.Node + ": " + voter.To.Fault,
			"Check the network and firewalls between them in both directions, " +
				"and check that " + voter.Name + " is running. " +
				describe.MovedVotersAdvice(self.Node)
	}
}

func describeOneWayLink(from, to, fault string) (text, advice string) {
	return from + " cannot connect to " + to + ": " + fault,
		"They are communicating over an existing connection, but may not reconnect after a restart. " +
			"Open the port on " + to +
			", or set --announce to a reachable address."
}
