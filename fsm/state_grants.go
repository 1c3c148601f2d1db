package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// A grant is stored under its key, so a server needs one read to know who asks. A revoked grant stays there, and so its
// key never returns. One index leads from names to keys. Another lists the open grants under their parents: an
// invitation is the parent of its holders, and a laptop that of its approver.

// accessHead sums up the grants of a region.
type accessHead struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // see [View.AccessVersion]
	Open    int64    // at most [grant.OpenMax]
}

// endedMillis is [Admitted.ExpiresMillis] of an agent whose grant has ended, whatever a clock shows.
const endedMillis = 1

func grantKey(key [32]byte) []byte { return stateGrant.Key(string(key[:])) }

// openUnder returns what the index records of a parent's open grants begin with.
func openUnder(parent federation.Key) kv.Prefix { return stateGrantOpen.Sub(string(parent[:]) + "/") }

func openKey(g *grant.Grant) []byte { return openUnder(g.Parent).Key(string(g.Key[:])) }

// isOpen reports whether a grant can still matter. A spent invitation for one use lives on in its holder.
func isOpen(g *grant.Grant) bool {
	passedOn := g.IsSingleUse() && g.Uses > 0
	return g.State != grant.Revoked && !passedOn
}

// grantReader reads grants for the state machine and for its views, so that both judge a join alike.
type grantReader struct {
	state store.Getter
	scan  func(lower, upper []byte, visit func(key, value []byte) error) error
}

func (m *Machine) grants() grantReader {
	scan := func(lower, upper []byte, visit func(key, value []byte) error) error {
		return m.scratch.Scan(lower, upper, visit)
	}
	return grantReader{state: m.scratch, scan: scan}
}

func (v *View) grants() grantReader { return grantReader{state: v.snap, scan: v.snap.Scan} }

// byKey returns the zero grant if there is none.
func (r grantReader) byKey(key federation.Key) (g *grant.Grant, found bool, err error) {
	g = new(grant.Grant)
	found, err = kv.Load(r.state, grantKey(key), g)
	return g, found, err
}

func (r grantReader) byName(name string) (g *grant.Grant, found bool, err error) {
	var key federation.Key
	found, err = kv.Load(r.state, stateGrantName.Key(name), &key)
	if err != nil || !found {
		return nil, false, err
	}
	return r.byKey(key)
}

// open returns the keys of the open grants in a part of the index, apart by whether their time has run out.
func (r grantReader) open(prefix kv.Prefix, nowMillis int64) (live, ended []federation.Key, err error) {
	lower, upper := prefix.Range()
	err = r.scan(lower, upper, func(at, value []byte) error {
		var key federation.Key
		var expires int64
		if kv.Unmarshal(value, &expires) != nil || len(at) < len(key) {
			return fmt.Errorf("%w: record %q of the open grants is malformed", ErrDiverged, at)
		}

		copy(key[:], at[len(at)-len(key):])
		if expires != 0 && nowMillis >= expires {
			ended = append(ended, key)
		} else {
			live = append(live, key)
		}
		return nil
	})
	return live, ended, err
}

// each reads each grant just before it visits it, so visit may change the others.
func (r grantReader) each(keys []federation.Key, visit func(*grant.Grant) error) error {
	for _, key := range keys {
		g, err := kv.Get[grant.Grant](r.state, grantKey(key), "open grant")
		if err != nil {
			return err
		}
		if err := visit(g); err != nil {
			return err
		}
	}
	return nil
}

// eachOpenGrant visits the open grants in a part of the index.
func (m *Machine) eachOpenGrant(prefix kv.Prefix, visit func(*grant.Grant) error) error {
	live, ended, err := m.grants().open(prefix, m.clock)
	if err != nil {
		return err
	}
	return m.grants().each(append(live, ended...), visit)
}

// addGrant stores a new grant. The caller has checked its key.
func (m *Machine) addGrant(g *grant.Grant) error {
	was, found, err := m.grants().byName(g.Name)
	if err != nil {
		return err
	}
	if found && was.Key != g.Via {
		if err := m.freeName(was); err != nil {
			return err
		}
	}
	if m.head.Access.Open >= grant.OpenMax {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonFull)
	}

	g.CreatedMillis = m.clock
	return errors.Join(kv.Save(m.scratch, stateGrantName.Key(g.Name), g.Key), m.putGrant(g))
}

// freeName revokes a grant that has ended, so that another one can take its name. It denies that while operators may
// need the name: to revoke the grant or its holders, or to take it over.
func (m *Machine) freeName(g *grant.Grant) error {
	holders, _, err := m.grants().open(openUnder(g.Key), m.clock)
	if err != nil {
		return err
	}

	state := g.StateAt(m.clock)
	if len(holders) > 0 || state == grant.Active || state == grant.Pending || state == grant.Orphaned {
		return module.Deny(pci.RejectInvariantFailed, grant.ReasonNameTaken)
	}
	return m.revokeGrant(g)
}

// putGrant stores a grant, and brings the index and its agents in line with it.
func (m *Machine) putGrant(g *grant.Grant) error {
	if err := m.unlistGrant(g); err != nil {
		return err
	}
	if isOpen(g) {
		m.head.Access.Open++
		if err := kv.Save(m.scratch, openKey(g), g.ExpiresMillis); err != nil {
			return err
		}
	}
	return errors.Join(kv.Save(m.scratch, grantKey(g.Key), g), m.updateAgents(g))
}

// unlistGrant removes a grant from the index of open grants. Every change of a grant begins with it.
func (m *Machine) unlistGrant(g *grant.Grant) error {
	m.head.Access.Version++
	listed, err := kv.Has(m.scratch, openKey(g))
	if listed {
		m.head.Access.Open--
		m.scratch.Delete(openKey(g))
	}
	return err
}

// revokeGrant ends a grant for good, with all that it admitted.
func (m *Machine) revokeGrant(g *grant.Grant) error {
	if g.State == grant.Revoked {
		return nil
	}

	g.State = grant.Revoked
	g.RevokedMillis = m.clock
	if err := m.putGrant(g); err != nil {
		return err
	}
	if g.Kind == grant.KindInvitation && g.Role == grant.Agent {
		replica := Agent{Owner: g.Owner, Name: g.Name}
		if err := m.forgetCalls(replica.account()); err != nil {
			return err
		}
	}
	return m.eachOpenGrant(openUnder(g.Key), m.revokeGrant)
}

// revokeGrantOf revokes the grant of a key, if it has one.
func (m *Machine) revokeGrantOf(key federation.Key) error {
	g, found, err := m.grants().byKey(key)
	if err != nil || !found {
		return err
	}
	return m.revokeGrant(g)
}

// forgetGrant deletes a holder whose time has run out. Its agent stays in the registry without rights, because
// sessions and memories name it.
func (m *Machine) forgetGrant(g *grant.Grant) error {
	m.scratch.Delete(grantKey(g.Key))
	m.scratch.Delete(stateGrantName.Key(g.Name))
	g.ExpiresMillis = endedMillis
	return errors.Join(m.unlistGrant(g), m.updateAgents(g))
}

// updateAgents copies the end of a grant to its agents, so that judging a proof reads no grant.
func (m *Machine) updateAgents(g *grant.Grant) error {
	for _, id := range g.Agents {
		agent, err := kv.Get[Agent](m.scratch, stateAgent.Key(id), "agent of a grant")
		if err != nil {
			return err
		}

		// An operator may have revoked this agent alone, and given its id to another key.
		if agent.RevokedMillis != 0 || agent.Admitted == nil || agent.Admitted.Holder != g.Key {
			continue
		}

		agent.Admitted.ExpiresMillis = g.ExpiresMillis
		if g.Orphaned {
			agent.Admitted.ExpiresMillis = endedMillis
		}

		if g.State == grant.Revoked {
			err = m.revokeAgent(id, m.head.at(m.clock).Log)
		} else {
			err = m.putAgent(*agent, agent.RegisteredMillis)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
