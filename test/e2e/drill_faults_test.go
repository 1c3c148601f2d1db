//go:build drills && linux

package e2e

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"
)

// faultDrill is a fault in a [lab].
type faultDrill struct {
	name        string
	inject      func(l *lab)
	verdicts    []verdict // in this order
	serving     string    // the parts that must do their work during the fault
	stopped     string    // the parts that exit because of the fault
	isPermanent bool      // there is no repair, after which all would be healthy
}

// verdict is what doctor must say on some parts; see [expectVerdict].
type verdict struct{ on, pattern string }

const (
	farAway = 150 * time.Millisecond // in each direction
	cutOff  = `FAULT .* is cut off…Check the network and firewall`
)

var faultDrills = []faultDrill{
	{
		name: "voter stopped",
		inject: func(l *lab) {
			l.nodes["a-3"].Kill()
			l.addRepair(func() { l.start("a-3") })
		},
		verdicts: []verdict{
			{"a-1 login", `FAULT .* nothing is listening at the address of a-3…Start a-3`},
			{"replica", `FAULT .* a-3 is not responding(?s:.*)warning .* nothing is listening at the address of a-3…Start a-3`},
		},
		serving: "a-2 replica",
	},
	{
		name: "majority stopped",
		inject: func(l *lab) {
			for _, name := range []string{"a-2", "a-3"} {
				l.nodes[name].Kill()
				l.addRepair(func() { l.start(name) })
			}
		},
		verdicts: []verdict{{"a-1 login replica", `FAULT .* nothing is listening at the address of a-3…Start a-3`}},
	},
	{
		name:   "voter on a slow link",
		inject: func(l *lab) { l.fallBehind("a-3", 3000, "512kbit") },
		verdicts: []verdict{
			// On a full link, the voter's own report of its entries may not arrive in time.
			{"a-1 a-2", `FAULT .* a-3 (is .* entries behind…Do not stop any other voter|is running, .* are slow…bandwidth)`},
			{"a-3", `FAULT .* a-3 (is .* entries behind…its connection|are slow…bandwidth)`},
		},
		serving: "a-1 a-3",
	},
	{
		name:     "voter far away",
		inject:   func(l *lab) { l.Host("a-3").Delay(farAway) },
		verdicts: []verdict{{"a-3", `ok +reads .* in ([3-9]\d\d|\d{4}) ms`}, {"a-1 a-3", healthy}},
		serving:  "a-1 a-3",
	},
	{
		name:        "voter behind NAT",
		inject:      func(l *lab) { l.restartBehindNAT("a-3") },
		verdicts:    []verdict{{"a-1 a-3", `warning .* a-1 cannot connect to a-3…Open the port on a-3`}},
		serving:     "a-1 a-3",
		isPermanent: true,
	},
	{
		name:   "voter does not hear the leader",
		inject: func(l *lab) { l.dropInbound("a-3", "a-1") },
		verdicts: []verdict{
			{"a-1", `FAULT .* no response from a-3…both directions`},
			{"a-3", `FAULT .* no response from a-1…both directions`},
		},
		serving: "a-2",
	},
	{
		name:     "leader hears nobody",
		inject:   func(l *lab) { l.dropInbound("a-1", "a-2", "a-3") },
		verdicts: []verdict{{"a-1", cutOff}, {"a-2 login", `FAULT .* (from a-1|a-1 is cut off)…both directions`}},
		serving:  "a-2 replica workstation",
	},
	{
		name: "leader with a slow disk",
		inject: func(l *lab) {
			l.slowDisk(l.nodes["a-1"].Process().PID(), 600*time.Millisecond)
			Await(l.t, "wait until a-1 hands over", func(context.Context) error {
				l.generateLoad()
				if l.region.Leader().Name == "a-1" {
					return errors.New("it still leads")
				}
				return nil
			})
		},
		verdicts: []verdict{{"a-1 a-2 replica login", `warning .* The disk of a-1 is slow…faster one`}},
		serving:  "a-2 replica",
	},
	{
		name:     "voter with a wrong clock",
		inject:   wrongClock("a-3", 3*time.Hour),
		verdicts: []verdict{{"a-1 a-3 replica login", `warning .* The clock of a-3 is wrong…Synchronize`}},
		serving:  "a-1 replica",
	},
	{
		name: "log time ahead",
		inject: func(l *lab) {
			program, correct := l.skewClocks(3*time.Hour, "a-1", "a-2", "a-3")
			l.region.Leader()
			l.region.binary = program
			l.operate("invite", "reader")
			l.region.binary = builtPrograms(l.t).bizra
			correct()
			l.generateLoad()
		},
		verdicts:    []verdict{{"a-1 a-2", `warning .* Log time is .* ahead, until…clocks are now correct`}},
		serving:     "a-2",
		isPermanent: true,
	},
	{
		name:     "replica behind NAT",
		inject:   func(l *lab) { l.restartBehindNAT("replica") },
		verdicts: []verdict{{"replica a-1", healthy}},
		serving:  "replica",
	},
	{
		name:     "replica reaches one follower",
		inject:   func(l *lab) { l.dropInbound("replica", "a-1", "a-3") },
		verdicts: []verdict{{"replica", `ok .* replica can reach a-2;`}, {"replica a-1", healthy}},
		serving:  "replica",
	},
	{
		name: "replica far away on a slow link",
		inject: func(l *lab) {
			l.Host("replica").Delay(farAway)
			// The link carries about 300 packed entries a second, and doctor is silent about a short delay.
			l.fallBehind("replica", 7000, "512kbit")
		},
		verdicts: []verdict{{"replica", `FAULT .* replica is .* entries behind…its connection`}, {"a-1", healthy}},
		serving:  "replica",
	},
	{
		name:     "replica cut off",
		inject:   func(l *lab) { l.dropInbound("replica", "a-1", "a-2", "a-3") },
		verdicts: []verdict{{"replica", cutOff}, {"a-1", healthy}},
		serving:  "a-1",
	},
	{
		name:     "replica with a wrong clock",
		inject:   wrongClock("replica", -3*time.Hour),
		verdicts: []verdict{{"replica", `warning .* The clock of replica is wrong…Synchronize`}, {"a-1", healthy}},
		serving:  "a-1",
	},
	{
		name: "replica revoked",
		inject: func(l *lab) {
			l.operate("access", "revoke", "replica", "--yes")
			if code := l.nodes["replica"].AwaitExit(); code != rejectedExit {
				l.t.Errorf("the replica ended with exit code %d, want %d", code, rejectedExit)
			}
		},
		verdicts:    []verdict{{"a-1", healthy}},
		serving:     "a-1",
		stopped:     "replica",
		isPermanent: true,
	},
	{
		// A mirror is reported only after it has been behind for a minute.
		name:     "mirror on a slow link",
		inject:   func(l *lab) { l.fallBehind("b-1", 12_000, "256kbit") },
		verdicts: []verdict{{"b-1", `warning .* The mirror of region a is .* behind…check the connection`}},
		serving:  "a-1 b-1",
	},
	{
		name: "mirror far away with a slow disk",
		inject: func(l *lab) {
			l.Host("b-1").Delay(farAway)
			l.slowDisk(l.nodes["b-1"].Process().PID(), 100*time.Millisecond)
		},
		verdicts: []verdict{{"a-1 b-1", healthy}},
		serving:  "b-1",
	},
	{
		name:     "mirror hears nothing",
		inject:   func(l *lab) { l.dropInbound("b-1", "a-1") },
		verdicts: []verdict{{"a-1 b-1", `FAULT .* are not being attested.* no contact with any other region…Check network connectivity`}},
		serving:  "a-1",
	},
	{
		name:     "workstation moves behind NAT",
		inject:   func(l *lab) { l.Host("workstation").MoveBehindNAT() },
		verdicts: []verdict{{"workstation a-1", healthy}},
		serving:  "workstation",
	},
	{
		name: "workstation reaches one follower on a slow link",
		inject: func(l *lab) {
			l.Host("workstation").Delay(farAway)
			l.limitBandwidth("workstation", "256kbit")
			l.dropInbound("workstation", "a-1", "a-3")
		},
		verdicts: []verdict{{"workstation", healthy}},
		serving:  "workstation",
	},
	{
		name: "workstation cut off",
		inject: func(l *lab) {
			l.dropInbound("workstation", "a-1", "a-2", "a-3")
			l.call()
		},
		verdicts: []verdict{
			{"workstation", `warning +records +[1-9]\d* (record is|records are) pending…network or VPN`}, {"a-1", healthy},
		},
		serving: "a-1",
	},
	{
		name: "cycle in the tree",
		inject: func(l *lab) {
			other := New(l.t, Options{Name: "shop", Voters: 1})
			l.place(other.Voters[0])
			startAll(other)
			addChildFederation(l.region, other)
			addChildFederation(other, l.region)
		},
		verdicts:    []verdict{{"a-1 a-2 shop-1", `warning .* its own ancestor…without --parent`}},
		serving:     "a-1",
		isPermanent: true,
	},
}

func wrongClock(name string, ahead time.Duration) func(*lab) {
	return func(l *lab) {
		_, correct := l.skewClocks(ahead, name)
		l.addRepair(correct)
	}
}

// addChildFederation makes one federation the child of another.
func addChildFederation(parent, child *Region) {
	out := operateAt(parent, parent.Voters[0], "federation", "child", "add", child.Document, "--name", child.Name)
	child.flags = strings.Fields(regexp.MustCompile(`(?m)^ +--parent .*`).FindString(out) + " --anchor-interval 1s")
	stopAll(child)
	startAll(child)
}

// TestDrill_Faults causes each fault, asks doctor on sick and healthy parts, and checks that the work goes on. After
// the repair, all parts must work and be called healthy, and no acknowledged proof may be missing.
func TestDrill_Faults(t *testing.T) {
	for _, drill := range faultDrills {
		t.Run(drill.name, drill.run)
	}
}

func (drill faultDrill) run(t *testing.T) {
	parts := strings.Fields(drill.serving + " " + drill.stopped)
	for _, v := range drill.verdicts {
		parts = append(parts, strings.Fields(v.on)...)
	}
	l := newLab(t, parts)

	drill.inject(l)
	for _, v := range drill.verdicts {
		for name := range strings.FieldsSeq(v.on) {
			l.expectDoctor(name, v.pattern)
		}
	}
	for name := range strings.FieldsSeq(drill.serving) {
		l.checkServes(name)
	}
	if drill.isPermanent {
		return
	}

	for _, repair := range l.repairs {
		repair()
	}
	l.generateLoad()
	for name := range l.nodes {
		l.checkServes(name)
	}
	for name := range l.nodes {
		l.expectDoctor(name, healthy)
	}
	if l.users["workstation"] != nil {
		l.checkServes("workstation")
		l.expectDoctor("workstation", healthy)
	}
	checkVoters(t, l.region.Voters, l.record.Acked())
}
