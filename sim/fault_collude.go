package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm/federation"
)

// collusionMax is how long each certificate of the colluding regions may take.
const collusionMax = time.Minute

// collusion makes 2q−N regions run twice from the same backup, each time with another half of the honest regions. Both
// halves see a quorum. Fewer regions cannot do this: two quorums would have an honest region in common.
type collusion struct {
	*Fault
	world   *World
	backups map[*Node]*backup
	left    map[string]bool // honest regions that take part in the first run
	right   map[string]bool // and in the second
}

func collude(f *Fault, w *World) error {
	n := len(w.names)
	q := federation.Quorum(len(w.names))
	c := &collusion{Fault: f, world: w, backups: map[*Node]*backup{}, left: map[string]bool{}, right: map[string]bool{}}
	f.end = c.startAll
	c.cfg.Regions = 2*q - n
	colluding := c.chooseRegions(w)
	if len(colluding) < c.cfg.Regions {
		return fmt.Errorf("sim: collude: %d of %d regions must collude, but some lie already", c.cfg.Regions, n)
	}

	colludes := c.inRegion()
	for i, r := range w.names {
		switch {
		case colludes(w.regions[r][0]):
			w.MakeByzantine(r)
		case len(c.left) < n-q:
			c.left[w.names[i]] = true
		default:
			c.right[w.names[i]] = true
		}
	}

	if err := c.restart(func(n *Node) (err error) { c.backups[n], err = n.backup(); return err }); err != nil {
		return err
	}
	if err := c.certify(c.right, "once"); err != nil {
		return err
	}
	if err := c.restart(func(n *Node) error { return n.restore(c.backups[n]) }); err != nil {
		return err
	}

	before := len(w.Auditor.Violations())
	if err := c.certify(c.left, "twice"); err != nil && len(w.Auditor.Violations()) == before {
		return err
	}

	c.effects.Add(1)
	if err := w.Auditor.Audit(); err != nil && len(w.Auditor.Violations()) == before {
		return err
	}
	return nil
}

// restart stops the colluding regions, calls do for each of their voters, and starts the voters again.
func (c *collusion) restart(do func(n *Node) error) (err error) {
	for _, r := range c.regions {
		for _, n := range c.world.regions[r] {
			if err := n.Stop(); err != nil {
				return err
			}
		}
		for _, n := range c.world.Voters(r) {
			if err := do(n); err != nil {
				return err
			}
		}
	}

	for _, r := range c.regions {
		err = errors.Join(err, start(c.world.Voters(r)))
	}
	return err
}

// certify makes the first colluding region commit a proof and get a certificate for it, while some regions are cut off.
func (c *collusion) certify(cutOff map[string]bool, session string) error {
	w := c.world
	c.cut(w, func(from, to *Node) bool { return cutOff[from.Region] != cutOff[to.Region] })
	leader, err := w.leader(c.regions[0])
	if err != nil {
		return err
	}

	o, err := w.open(context.Background(), leader, "run-"+session)
	if err = refusal(o, err); err != nil {
		return fmt.Errorf("sim: collude: %w", err)
	}

	before := w.Auditor.contradiction.count(c.regions[0])
	return w.Within(context.Background(), collusionMax, "a certificate for the proof that "+c.regions[0]+" committed "+session, func() (bool, error) {
		return w.Auditor.Certified(c.regions[0]) > o.Receipt.Index && w.Auditor.contradiction.count(c.regions[0]) > before, nil
	})
}

// startAll starts the nodes of the colluding regions that are still down.
func (c *collusion) startAll() (errs error) {
	c.world.partition(c.key(), nil)
	for _, r := range c.regions {
		errs = errors.Join(errs, start(c.world.regions[r]))
	}
	return errs
}
