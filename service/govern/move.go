package govern

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/bizra/bizra/internal/durable"
)

// Move makes the hooks send their records to another region. It ends the open turns, submits what it can until the
// context ends, and changes the configuration. The remaining records go to the new region; Move returns their number.
// No service may run at the same time.
//
// Agents have different keys in each region. Move stores those of the old region under the name from, and restores
// those of the new region from the name to, if there are any. If both names are equal, the keys stay.
func (g *Governor) Move(ctx context.Context, from, to string, change func(*Config)) (unsent int, err error) {
	if err := g.endTurns(ctx); err != nil {
		return 0, err
	}
	if _, err := g.Flush(ctx); err != nil && !errors.Is(err, errLater) && ctx.Err() == nil {
		return 0, err
	}

	ctx = context.WithoutCancel(ctx) // the rest is short and must not be interrupted
	ctx, cancel := context.WithTimeout(ctx, recordWithin)
	defer cancel()

	l, err := acquire(ctx, g.path(lockDrain), lockPoll)
	if err != nil {
		return 0, fmt.Errorf("move the hooks to another region: %w", err)
	}
	defer l.Close()

	unlock, err := g.outbox.lock(ctx)
	if err != nil {
		return 0, fmt.Errorf("move the hooks to another region: %w", err)
	}
	defer unlock()

	next := g.Config
	change(&next)
	if unsent, err = g.unsign(next.Name, from != to || next.Name != g.Config.Name); err != nil {
		return 0, err
	}
	if err := errors.Join(durable.RemoveIfExists(g.path(filePolicy)), os.RemoveAll(g.path(dirAdmissions))); err != nil {
		return 0, fmt.Errorf("move the hooks to another region: %w", err)
	}
	if from != to {
		if err := g.changeKeys(from, to); err != nil {
			return 0, fmt.Errorf("move the hooks to another region: %w", err)
		}
	}

	return unsent, g.Configure(change)
}

// endTurns ends the open turns of all agents. An agent's next action begins a new turn.
func (g *Governor) endTurns(ctx context.Context) error {
	sessions := map[string]bool{}
	err := g.outbox.look(func(b *backlog) {
		for _, t := range b.Turns {
			sessions[t.Turn.CLI] = true
		}
	})
	if err != nil {
		return err
	}

	for _, file := range g.glob(dirSessions, "*.json") {
		var t turn
		if found, err := readIfWhole(file, &t); err == nil && found {
			sessions[t.CLI] = true
		}
	}

	for cli := range sessions {
		if err := g.put(ctx, cli, func(t *turn, i *OutboxItem) bool { return t.Agent != "" && t.end(i, t.Agent) }); err != nil && !errors.Is(err, errFull) {
			return fmt.Errorf("end the turn of an agent: %w", err)
		}
	}

	return nil
}

// unsign removes signatures from all items, so that another region can accept them, and puts this machine's new name
// into the agent_ids. With renumber, their serials begin at 1 again. It returns the number of items. The caller must
// hold both locks.
func (g *Governor) unsign(name string, renumber bool) (count int, err error) {
	if renumber {
		if err := os.RemoveAll(g.path(dirCounters)); err != nil {
			return 0, err
		}
	}

	err = g.rewrite(0, func(e *entry, body []byte) []byte {
		switch {
		case e.Item != nil:
			count++
			e.Item.Agent = renamed(e.Item.Agent, name)
			if renumber {
				e.Item.Serial = g.nextSerial(e.Item.Agent)
				g.useSerial(e.Item.Agent, e.Item.Serial)
			}
		case e.Pause != nil:
			*e.Pause = pause{}
		case e.Progress != nil:
			var l lane
			l.restore(body)
			return encode(chainState{Begun: l.Begun})
		}
		return body
	})
	return count, err
}

// renamed returns the agent_id of an agent after its machine got a name.
func renamed(agentID, name string) string {
	_, agent, _ := strings.Cut(agentID, ".")
	return name + "." + agent
}

// changeKeys stores the keys of one region and restores those of another.
func (g *Governor) changeKeys(from, to string) error {
	now := g.path(dirKeys)
	for _, name := range []string{from, to} {
		if name == "" || strings.ContainsAny(name, "/\x00") {
			return fmt.Errorf("%q does not name a region", name)
		}
	}

	if err := os.Rename(now, now+"-"+from); err != nil {
		return err
	}

	err := os.Rename(now+"-"+to, now)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Mkdir(now, dirMode)
	}
	return errors.Join(err, durable.SyncDirs(g.Dir))
}
