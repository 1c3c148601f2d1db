package follow

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

// TestAMirrorThatCannotBeReadIsLookedThrough checks that a mirror is verified after a read error, because following
// alone does not read everything.
func TestAMirrorThatCannotBeReadIsLookedThrough(t *testing.T) {
	bubble(t, func(t *testing.T, n *mesh) {
		fed, told := openFed(), &abroad{}
		o := presentOrigin(t, fed).grow(50).seal()
		n.add("a1", serves(o.server()))
		d := newDisks(fed)
		s := startMirrors(t, d, told, n, map[string][]peer.ID{"a": {"a1"}})
		newMirror(s, "a").Suspect(errDisk) // the mirror is not open
		synctest.Wait()
		mirrored(t, o, s.Of("a"))
		s.Of("a").Suspect(errDisk)
		pass(time.Minute)
		mirrored(t, o, s.Of("a"))
		if opened, discarded := d.count("a"); opened != 2 || discarded != 0 {
			t.Errorf("a sound mirror was opened %d times and discarded %d", opened, discarded)
		}

		forgetSession(t, d.stores["a"], "s20")
		s.Of("a").Suspect(errDisk)
		pass(2 * time.Minute)
		mirrored(t, o, s.Of("a"))
		if _, discarded := d.count("a"); discarded != 1 || len(told.told()) != 0 {
			t.Errorf("a damaged mirror was discarded %d times; refusals %v", discarded, told.told())
		}
		closeMirrors(t, s)
	})
}
