package twins

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// RandomSchedule draws a schedule. Equal seeds give equal schedules.
//
// Each schedule uses only a few kinds of moves, as in "Swarm Testing" (Groce et al.). An attack needs several moves of
// one kind in a row, and most other kinds would get the liars convicted first.
func RandomSchedule(seed uint64) Schedule {
	draw := &scheduleDraw{Rand: rand.New(rand.NewPCG(seed, 0x7717))} //nolint:gosec // draws a plan, guards no secret
	draw.drawSetup()
	draw.drawOpening()

	var kinds []func()
	moves := draw.moves()
	for range 2 + draw.IntN(3) {
		kinds = append(kinds, pick(draw, moves...))
	}

	// Only such a federation can readmit a recovered region, and it is too expensive to be common.
	if draw.hasSpareFault {
		draw.recoverRegion()
	}
	for range 4 + draw.IntN(4) {
		pick(draw, kinds...)()
	}

	draw.add("wait:15")
	return draw.words
}

// scheduleDraw is a schedule that is being drawn, with what its words have brought about.
type scheduleDraw struct {
	*rand.Rand
	words Schedule

	liars, honest   []string
	regions, nodes  int // how many names are used; nodes in each region
	copies, backups int
	hasParent       bool
	hasSpareFault   bool // the federation tolerates one more fault than the liars
}

func pick[T any](d *scheduleDraw, choices ...T) T { return choices[d.IntN(len(choices))] }

func (d *scheduleDraw) oneIn(n int) bool { return d.IntN(n) == 0 }

func (d *scheduleDraw) add(format string, args ...any) {
	d.words = append(d.words, strings.Fields(fmt.Sprintf(format, args...))...)
}

// drawSetup draws the setup. The expensive ones are rare.
func (d *scheduleDraw) drawSetup() {
	d.regions = 4
	d.nodes = 1
	liars := pick(d, "a", "a", "d")
	initialRegions := pick(d, 1, 1, 4)

	switch d.IntN(20) {
	case 0:
		d.regions = 7
		liars = pick(d, "ab", "ag", "fg")
		initialRegions = pick(d, 1, 2, 7, 7)
		d.add("regions:7")
	case 5, 6:
		d.regions = 7
		d.hasSpareFault = true
		initialRegions = 7
		d.add("regions:7")
	case 1:
		d.nodes = 3
		d.add("voters:3")
	case 2, 3, 4:
		d.nodes = 3
		d.add("read-replicas:2")
	}

	d.add("liar:%s", liars)
	if initialRegions > 1 {
		d.add("initial:%d", initialRegions)
	}
	if d.hasParent = d.oneIn(6); d.hasParent {
		d.add("parent")
	}
	d.add("%s", pick(d, "", "keep:0", "keep:3"))
	if !d.oneIn(4) {
		d.add("delays:%d", 1+d.IntN(scheduleNumberMax))
	}

	names := fsmtest.RegionNames(d.regions)
	d.liars = strings.Split(liars, "")
	d.honest = slices.DeleteFunc(names, func(name string) bool { return strings.Contains(liars, name) })

	// There is a backup of each version from the first one that has a liar.
	firstLiar := strings.Index(regionLetters, d.liars[0]) + 1
	d.backups = d.regions - max(initialRegions, firstLiar) + 1
	d.copies = 1
}

// drawOpening gives the liars something to lie with: a certified history, and copies that differ from it.
func (d *scheduleDraw) drawOpening() {
	d.add("write:0:1 backup:0 write:0:%d", pick(d, 1, 1, 10))
	d.backups++

	for range pick(d, 0, 1, 2, 2) {
		d.add("twin:0 write:%d:1", d.copies)
		d.copies++
	}

	old := d.copies
	d.copies++
	d.add("fork:%d", pick(d, 0, 0, d.IntN(d.backups)))
	if !d.oneIn(3) {
		d.add("age:%d", old)
	} else {
		d.add("write:%d:2", old)
	}

	d.add("catchup")
	if !d.oneIn(3) {
		d.add("fresh:%d", pick(d, old, old, d.anyCopy()))
	}
}

func (d *scheduleDraw) anyCopy() int      { return d.IntN(d.copies) }
func (d *scheduleDraw) anyHonest() string { return pick(d, d.honest...) }

func (d *scheduleDraw) audience() string {
	return pick(d, everyRegion, everyRegion, everyRegion, d.anyHonest(), d.anyHonest()+d.anyHonest())
}

// anyKey returns the arguments OWNER:KEY.
func (d *scheduleDraw) anyKey() string {
	owner := d.anyHonest()
	if d.hasParent && !d.oneIn(4) {
		owner = ownerParent
	}
	return fmt.Sprintf("%s:%d", owner, d.IntN(4))
}

// moves returns the kinds of moves. One that is listed twice is twice as likely.
func (d *scheduleDraw) moves() []func() {
	serve := func() { d.add("serve:%d:%s", d.anyCopy(), d.audience()) }
	swap := func() {
		d.add("serve:%d:all", d.anyCopy())
		d.add("serve:%d:all", d.anyCopy())
	}
	show := func() { d.add("show:%d:%s", d.anyCopy(), d.audience()) }
	write := func() { d.add("write:%d:2", d.anyCopy()) }
	restart := func() { d.add("restart:%s:%d", d.anyHonest(), d.IntN(d.nodes)) }
	operate := func() { d.add("operate:%d:%s", pick(d, 0, d.anyCopy()), d.anyKey()) }
	outage := func() {
		d.add("%s", pick(d, "away:"+d.anyHonest(), "cut:"+d.anyHonest(), "heal", "hide:"+d.audience()))
	}
	changeRegions := atMost(3, d.changeRegions)
	readmit := atMost(2, d.readmit)

	return []func(){
		serve, serve, swap, swap, swap, show, show, show, write, restart, operate, outage, outage,
		d.rush, d.rush, d.await, d.await,
		d.fork, atMost(1, d.days), atMost(1, d.age), atMost(2, d.recoverRegion),
		changeRegions, changeRegions, readmit, readmit, atMost(2, d.changeKeys), atMost(2, d.revert),
	}
}

// atMost limits how often an expensive move is made.
func atMost(times int, move func()) func() {
	return func() {
		if times > 0 {
			times--
			move()
		}
	}
}

func (d *scheduleDraw) fork() {
	d.add("backup:%d", d.anyCopy())
	d.backups++
	d.add("fork:%d write:%d:1 catchup", d.IntN(d.backups), d.copies)
	d.copies++
}

// rush lets the liars demand many certificates, from up to two forks in turn.
func (d *scheduleDraw) rush() {
	first := d.anyCopy()
	d.add("show:%d:%s rush:%d:60", first, d.audience(), first)
	d.add("rush:%d:%d", d.anyCopy(), pick(d, 10, 60))
}

func (d *scheduleDraw) await() { d.add("await:%s:%d", d.anyHonest(), pick(d, 10, 30)) }

func (d *scheduleDraw) age() { d.add("age:%d", pick(d, 0, d.anyCopy())) }

// days stays below twelve times history_days, because a region that misses so many needs its operators.
func (d *scheduleDraw) days() { d.add("days:%d", pick(d, 2, 6)) }

func (d *scheduleDraw) changeRegions() {
	if len(d.honest) <= 2*len(d.liars)+1 {
		d.honest = append(d.honest, regionLetters[d.regions:d.regions+1])
		d.regions++
		d.add("join catchup")
		return
	}

	leaves := d.anyHonest()
	d.honest = slices.DeleteFunc(d.honest, func(name string) bool { return name == leaves })
	d.add("leave:%s catchup", leaves)
}

func (d *scheduleDraw) readmit() {
	if d.oneIn(3) {
		d.add("backup:%d", d.anyCopy())
		d.backups++
	}
	d.add("%s", pick(d, "", "", "hide:all"))
	d.add("readmit catchup show:%d:%s", d.anyCopy(), d.audience())
}

func (d *scheduleDraw) changeKeys() {
	d.add("rekey:%s catchup", pick(d, d.anyHonest(), d.anyHonest(), d.liars[0]))
}

func (d *scheduleDraw) recoverRegion() { d.add("recover:%s:%d catchup", d.anyHonest(), d.anyCopy()) }

// revert starts honest voters from old disks.
func (d *scheduleDraw) revert() { d.add("%s:%s", pick(d, "revert", "stale"), d.anyHonest()) }
