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

// badDay is a fault in a [lab].
type badDay struct {
	name    string
	harm    func(l *lab)
	says    []verdict // in this order
	serving string    // the parts that must do their work during the fault
	lasting bool      // there is no repair, after which all would be healthy
}

// verdict is what doctor must say on some parts; see [expectVerdict].
type verdict struct{ on, pattern string }

const (
	farAway = 150 * time.Millisecond // in each direction
	cutOff  = `FAULT .* is cut off…Check the network and firewall`
)

var badDays = []badDay{
	{
		name: "voter stopped",
		harm: func(l *lab) {
			l.nodes["a-3"].Kill()
			l.atEnd(func() { l.start("a-3") })
		},
		says: []verdict{
			{"a-1 login", `FAULT .* nothing is listening at the address of a-3…Start a-3`},
			{"member", `FAULT .* a-3 is not responding(?s:.*)warning .* nothing is listening at the address of a-3…Start a-3`},
		},
		serving: "a-2 member",
	},
	{
		name: "majority stopped",
		harm: func(l *lab) {
			for _, name := range []string{"a-2", "a-3"} {
				l.nodes[name].Kill()
				l.atEnd(func() { l.start(name) })
			}
		},
		says: []verdict{{"a-1 login member", `FAULT .* nothing is listening at the address of a-3…Start a-3`}},
	},
	{
		name: "voter on a slow link",
		harm: func(l *lab) { l.fallBehind("a-3", 3000, "512kbit") },
		says: []verdict{
			// On a full link, the voter's own report of its entries may not arrive in time.
			{"a-1 a-2", `FAULT .* a-3 (is .* entries behind…Do not stop any other voter|is running, .* are slow…bandwidth)`},
			{"a-3", `FAULT .* a-3 (is .* entries behind…its connection|are slow…bandwidth)`},
		},
		serving: "a-1 a-3",
	},
	{
		name:    "voter far away",
		harm:    func(l *lab) { l.Host("a-3").Delay(farAway) },
		says:    []verdict{{"a-3", `ok +reads .* in ([3-9]\d\d|\d{4}) ms`}, {"a-1 a-3", healthy}},
		serving: "a-1 a-3",
	},
	{
		name:    "voter behind NAT",
		harm:    func(l *lab) { l.hide("a-3") },
		says:    []verdict{{"a-1 a-3", `warning .* a-1 cannot connect to a-3…Open the port on a-3`}},
		serving: "a-1 a-3",
		lasting: true,
	},
	{
		name: "voter does not hear the leader",
		harm: func(l *lab) { l.deafen("a-3", "a-1") },
		says: []verdict{
			{"a-1", `FAULT .* no response from a-3…both directions`},
			{"a-3", `FAULT .* no response from a-1…both directions`},
		},
		serving: "a-2",
	},
	{
		name:    "leader hears nobody",
		harm:    func(l *lab) { l.deafen("a-1", "a-2", "a-3") },
		says:    []verdict{{"a-1", cutOff}, {"a-2 login", `FAULT .* (from a-1|a-1 is cut off)…both directions`}},
		serving: "a-2 member workstation",
	},
	{
		name: "leader with a slow disk",
		harm: func(l *lab) {
			l.slowDisk(l.nodes["a-1"].Process().PID(), 600*time.Millisecond)
			Await(l.t, "wait until a-1 hands over", func(context.Context) error {
				l.work()
				if l.region.Leader().Name == "a-1" {
					return errors.New("it still leads")
				}
				return nil
			})
		},
		says:    []verdict{{"a-1 a-2 member login", `warning .* The disk of a-1 is slow…faster one`}},
		serving: "a-2 member",
	},
	{
		name:    "voter with a wrong clock",
		harm:    wrongClock("a-3", 3*time.Hour),
		says:    []verdict{{"a-1 a-3 member login", `warning .* The clock of a-3 is wrong…Synchronize`}},
		serving: "a-1 member",
	},
	{
		name: "log time ahead",
		harm: func(l *lab) {
			program, correct := l.skew(3*time.Hour, "a-1", "a-2", "a-3")
			l.region.Leader()
			l.region.binary = program
			l.operate("invite", "reader")
			l.region.binary = built(l.t).bizra
			correct()
			l.work()
		},
		says:    []verdict{{"a-1 a-2", `warning .* Log time is .* ahead, until…clocks are now correct`}},
		serving: "a-2",
		lasting: true,
	},
	{
		name:    "member behind NAT",
		harm:    func(l *lab) { l.hide("member") },
		says:    []verdict{{"member a-1", healthy}},
		serving: "member",
	},
	{
		name:    "member reaches one follower",
		harm:    func(l *lab) { l.deafen("member", "a-1", "a-3") },
		says:    []verdict{{"member", `ok .* member can reach a-2;`}, {"member a-1", healthy}},
		serving: "member",
	},
	{
		name: "member far away on a slow link",
		harm: func(l *lab) {
			l.Host("member").Delay(farAway)
			// The link carries about 300 packed entries a second, and doctor is silent about a short delay.
			l.fallBehind("member", 7000, "512kbit")
		},
		says:    []verdict{{"member", `FAULT .* member is .* entries behind…its connection`}, {"a-1", healthy}},
		serving: "member",
	},
	{
		name:    "member cut off",
		harm:    func(l *lab) { l.deafen("member", "a-1", "a-2", "a-3") },
		says:    []verdict{{"member", cutOff}, {"a-1", healthy}},
		serving: "a-1",
	},
	{
		name:    "member with a wrong clock",
		harm:    wrongClock("member", -3*time.Hour),
		says:    []verdict{{"member", `warning .* The clock of member is wrong…Synchronize`}, {"a-1", healthy}},
		serving: "a-1",
	},
	{
		name:    "member revoked",
		harm:    func(l *lab) { l.operate("access", "revoke", "member", "--yes") },
		says:    []verdict{{"member", `FAULT .* member has no access.*revoked…bizra invite read-replica`}, {"a-1", healthy}},
		serving: "a-1",
		lasting: true,
	},
	{
		name:    "mirror on a slow link",
		harm:    func(l *lab) { l.fallBehind("b-1", 2000, "512kbit") },
		says:    []verdict{{"b-1", `warning .* The mirror of region a is .* behind…check the connection`}},
		serving: "a-1 b-1",
	},
	{
		name: "mirror far away with a slow disk",
		harm: func(l *lab) {
			l.Host("b-1").Delay(farAway)
			l.slowDisk(l.nodes["b-1"].Process().PID(), 100*time.Millisecond)
		},
		says:    []verdict{{"a-1 b-1", healthy}},
		serving: "b-1",
	},
	{
		name:    "mirror hears nothing",
		harm:    func(l *lab) { l.deafen("b-1", "a-1") },
		says:    []verdict{{"a-1 b-1", `FAULT .* are not being attested.* no contact with any other region…Check network connectivity`}},
		serving: "a-1",
	},
	{
		name:    "workstation moves behind NAT",
		harm:    func(l *lab) { l.Host("workstation").BehindNAT() },
		says:    []verdict{{"workstation a-1", healthy}},
		serving: "workstation",
	},
	{
		name: "workstation reaches one follower on a slow link",
		harm: func(l *lab) {
			l.Host("workstation").Delay(farAway)
			l.limit("workstation", "256kbit")
			l.deafen("workstation", "a-1", "a-3")
		},
		says:    []verdict{{"workstation", healthy}},
		serving: "workstation",
	},
	{
		name: "workstation cut off",
		harm: func(l *lab) {
			l.deafen("workstation", "a-1", "a-2", "a-3")
			l.call()
		},
		says: []verdict{
			{"workstation", `warning +records +[1-9]\d* (record is|records are) pending…network or VPN`}, {"a-1", healthy},
		},
		serving: "a-1",
	},
	{
		name: "cycle in the tree",
		harm: func(l *lab) {
			other := New(l.t, Options{Name: "shop", Voters: 1})
			l.place(other.Voters[0])
			startAll(other)
			adopt(l.region, other)
			adopt(other, l.region)
		},
		says:    []verdict{{"a-1 a-2 shop-1", `warning .* its own ancestor…without --parent`}},
		serving: "a-1",
		lasting: true,
	},
}

func wrongClock(name string, ahead time.Duration) func(*lab) {
	return func(l *lab) {
		_, correct := l.skew(ahead, name)
		l.atEnd(correct)
	}
}

// adopt makes one federation the child of another.
func adopt(parent, child *Region) {
	out := operateAt(parent, parent.Voters[0], "federation", "child", "add", child.Document, "--name", child.Name)
	child.flags = strings.Fields(regexp.MustCompile(`(?m)^ +--parent .*`).FindString(out) + " --anchor-interval 1s")
	stopAll(child)
	startAll(child)
}

// TestDrillBadDays causes each fault, asks doctor on sick and healthy parts, and checks that the work goes on. After
// the repair, all parts must work and be called healthy, and no acknowledged proof may be missing.
func TestDrillBadDays(t *testing.T) {
	for _, day := range badDays {
		t.Run(day.name, day.run)
	}
}

func (day badDay) run(t *testing.T) {
	parts := strings.Fields(day.serving)
	for _, v := range day.says {
		parts = append(parts, strings.Fields(v.on)...)
	}
	l := newLab(t, parts)

	day.harm(l)
	for _, v := range day.says {
		for name := range strings.FieldsSeq(v.on) {
			l.expect(name, v.pattern)
		}
	}
	for name := range strings.FieldsSeq(day.serving) {
		l.serves(name)
	}
	if day.lasting {
		return
	}

	for _, repair := range l.repairs {
		repair()
	}
	l.work()
	for name := range l.nodes {
		l.serves(name)
	}
	for name := range l.nodes {
		l.expect(name, healthy)
	}
	if l.users["workstation"] != nil {
		l.serves("workstation")
		l.expect("workstation", healthy)
	}
	checkVoters(t, l.region.Voters, l.record.Acked())
}
