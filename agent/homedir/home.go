// Package homedir locates and opens the bizra home directory, usually ~/.bizra, which holds the settings, call store
// and outbox for the agents on a workstation or in a container.
//
// A [Dir] defines the file paths shared by the service and the CLI. [Open] returns a [Home], which multiple processes
// may have open concurrently. A Home caches the settings it last read; [Home.Current] returns the active settings.
// Calls are evaluated and recorded by package govern.
package homedir

import (
	"context"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
)

// Home is an open home directory. It is safe for concurrent use, except for the methods that change or reload its
// settings.
type Home struct {
	*settings.Home
	Store *store.Store

	outbox *outbox.Outbox
}

// Open opens a home. If there is none, it creates one with the default configuration.
func Open(dir string) (*Home, error) {
	loaded, err := settings.Open(dir)
	if err != nil {
		return nil, err
	}
	return newHome(loaded), nil
}

func newHome(loaded *settings.Home) *Home {
	records := store.New(loaded.Dir)
	return &Home{Home: loaded, Store: records, outbox: outbox.New(loaded.Settings, records)}
}

// OpenDefault opens the home of this user's agents. If there is none, it returns [ErrNotSetUp].
func OpenDefault() (*Home, error) {
	d, err := Find()
	if err != nil {
		return nil, err
	}
	if !d.Has(settings.FileConfig) {
		return nil, ErrNotSetUp
	}
	return Open(string(d))
}

// lockStandalone is held while a process gives a home to an agent.
const lockStandalone = "standalone.lock"

// OpenStandalone opens a home for one agent; see [settings.OpenStandalone]. If the home had another agent, as before a
// container got a new invitation, the records that wait pass to the new one.
func OpenStandalone(ctx context.Context, dir string, agent settings.Standalone) (*Home, error) {
	loaded, err := settings.OpenStandalone(dir, agent)
	if err != nil {
		return nil, err
	}
	lock, err := durable.Lock(ctx, loaded.Path(lockStandalone), durable.LockPoll)
	if err != nil {
		return nil, err
	}
	defer lock.Close()

	if err := loaded.Reload(); err != nil { // another process may have held the lock
		return nil, err
	}

	home := newHome(loaded)
	give := func() error { return home.AssignTo(agent) }
	if home.IsStandalone() && !home.BelongsTo(agent) {
		_, err = home.Outbox().Move(ctx, agent.AgentID, true, give)
	} else {
		err = give()
	}
	if err != nil {
		return nil, err
	}
	return home, nil
}

// Repair creates what a home lacks. It renames damaged files, and returns a sentence about each loss.
func Repair(dir string) (losses []string, err error) {
	losses, err = settings.Repair(dir)
	if err != nil {
		return losses, err
	}

	loss, err := store.Repair(dir)
	if loss != "" {
		losses = append(losses, loss)
	}
	return losses, err
}

// Close closes the store. A later transaction opens it again.
func (h *Home) Close() { h.Store.Close() }

// Outbox returns the outbox, under the settings of h.
func (h *Home) Outbox() *outbox.Outbox { return h.outbox.With(h.Settings) }

// WithSettings returns the same home under other settings.
func (h *Home) WithSettings(active *settings.Settings) *Home {
	return &Home{Home: &settings.Home{Settings: active}, Store: h.Store, outbox: h.outbox}
}

// Current returns the same home under the settings that are active now. A service runs for days, but a change must
// apply to its next call.
func (h *Home) Current() (*Home, error) {
	active, err := h.Settings.Current()
	if err != nil {
		return nil, err
	}
	return h.WithSettings(active), nil
}

// Move makes the hooks send their records to another region, and changes the configuration. It returns the number of
// records that the old region did not get before the context ended; see [outbox.Outbox.Move].
//
// Agents have different keys in each region. Move stores those of the old region under the name from, and restores
// those of the new region from the name to, if there are any. If both names are equal, the keys stay.
func (h *Home) Move(ctx context.Context, from, to string, change func(*settings.Config)) (unsent int, err error) {
	next := h.Config
	change(&next)

	newKeys := from != to
	return h.Outbox().Move(ctx, next.Name, newKeys, func() error {
		if newKeys {
			if err := h.SwitchKeys(from, to); err != nil {
				return err
			}
		}
		return h.Configure(change)
	})
}
