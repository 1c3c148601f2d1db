package retention

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/wire"
)

// deletingName is the name of a store while it is deleted, so that a crash leaves no half of it under its own name.
const deletingName = "deleting"

// Aside is the directory of the stores that a node no longer follows. No other part of the node deletes a store that it
// has followed: each hands it to [Aside.Add]. The store then stays until the [Pruner] or an operator deletes it.
//
// Each store is a directory named REGION@TIME-NUMBER. An Aside is safe for concurrent use.
type Aside struct {
	dir         string
	removeStore func(dir string) error
	log         *slog.Logger

	inUse chan struct{} // a semaphore, held while a store is open or being deleted

	mu     sync.Mutex
	stores []asideStore // as of the last scan; replaced, never changed
}

type asideStore struct {
	name, region string
	bytes        int64
}

// OpenAside reads a directory, which need not exist. removeStore deletes the store in a directory.
func OpenAside(dir string, removeStore func(dir string) error, log *slog.Logger) (*Aside, error) {
	aside := &Aside{dir: dir, removeStore: removeStore, log: log, inUse: make(chan struct{}, 1)}
	_, err := aside.scan()
	return aside, err
}

func (a *Aside) path(name string) string { return filepath.Join(a.dir, name) }

// Add moves a closed store with a region's ledger into the directory.
func (a *Aside) Add(region, storeDir string, now time.Time) error {
	target, err := a.move(storeDir, region+"@"+now.UTC().Format("20060102T150405Z"))
	if err != nil {
		return fmt.Errorf("set aside store %s: %w", storeDir, err)
	}

	a.log.Info("set aside a store that is no longer followed", "region", region, "directory", target)
	_, err = a.scan()
	return err
}

// move renames a store to the first free name with a prefix.
func (a *Aside) move(storeDir, prefix string) (target string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return "", err
	}
	for number := 1; err == nil; number++ {
		target = a.path(fmt.Sprint(prefix, "-", number))
		_, err = os.Lstat(target)
	}

	if err := os.Rename(storeDir, target); err != nil {
		return "", err
	}
	return target, durable.SyncDirs(a.dir, filepath.Dir(a.dir), filepath.Dir(storeDir))
}

// scan lists the stores again. They never change, so it measures only new ones.
func (a *Aside) scan() ([]asideStore, error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	files, err := os.ReadDir(a.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list set-aside stores: %w", err)
	}

	known := make(map[string]asideStore, len(a.stores))
	for _, store := range a.stores {
		known[store.name] = store
	}

	a.stores = nil
	for _, file := range files {
		region, _, isStore := strings.Cut(file.Name(), "@")
		if !isStore {
			continue
		}

		store, isKnown := known[file.Name()]
		if !isKnown {
			store = asideStore{name: file.Name(), region: region, bytes: dirBytes(a.path(file.Name()))}
		}
		a.stores = append(a.stores, store)
	}
	return a.stores, nil
}

// List returns what is set aside of each region.
func (a *Aside) List() (list []wire.SetAside) {
	a.mu.Lock()
	defer a.mu.Unlock()

	// The stores are sorted by name, so those of one region are adjacent.
	for _, store := range a.stores {
		if len(list) == 0 || list[len(list)-1].Region != store.region {
			list = append(list, wire.SetAside{Region: store.region})
		}
		list[len(list)-1].Stores++
		list[len(list)-1].Bytes += store.bytes
	}
	return list
}

// Bytes returns the space that the stores of a region take, in all its generations.
func (a *Aside) Bytes(region string) int64 {
	list := a.List()
	if at := slices.IndexFunc(list, func(of wire.SetAside) bool { return of.Region == region }); at >= 0 {
		return list[at].Bytes
	}
	return 0
}

// visitsMax bounds the work of [Aside.VisitLatest]. The latest stores may be empty ones that state sync has replaced.
const visitsMax = 3

// VisitLatest calls visit with the directories of a region's latest stores, and returns all its errors. No other caller
// opens or deletes a store meanwhile.
func (a *Aside) VisitLatest(ctx context.Context, region string, visit func(dir string) error) error {
	return a.withStores(ctx, func(stores []asideStore) (err error) {
		visits := 0
		for _, store := range slices.Backward(stores) {
			if store.region == region && visits < visitsMax {
				visits++
				err = errors.Join(err, visit(a.path(store.name)))
			}
		}
		return err
	})
}

// Purge deletes all stores of a region, whatever their age, and returns what it has deleted. Only an operator may
// order that.
func (a *Aside) Purge(ctx context.Context, region string) (wire.SetAside, error) {
	deleted := wire.SetAside{Region: region}
	err := a.withStores(ctx, func(stores []asideStore) error {
		for _, store := range stores {
			if store.region != region {
				continue
			}
			if err := a.remove(store, "purged by an operator"); err != nil {
				return err
			}

			deleted.Stores++
			deleted.Bytes += store.bytes
		}
		return nil
	})
	return deleted, err
}

// withStores lets one caller at a time open and delete stores. It first finishes a deletion that a crash has
// interrupted.
func (a *Aside) withStores(ctx context.Context, work func(stores []asideStore) error) error {
	select {
	case a.inUse <- struct{}{}:
		defer func() { <-a.inUse }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if err := a.finishDeleting(); err != nil {
		return err
	}
	stores, err := a.scan()
	if err != nil {
		return err
	}

	workErr := work(stores)
	_, err = a.scan()
	return errors.Join(workErr, err)
}

func (a *Aside) remove(store asideStore, why string) error {
	if err := os.Rename(a.path(store.name), a.path(deletingName)); err != nil {
		return fmt.Errorf("delete set-aside store: %w", err)
	}
	if err := durable.SyncDirs(a.dir); err != nil {
		return err
	}

	a.log.Info("deleting a set-aside store", "directory", a.path(store.name), "reason", why)
	return a.finishDeleting()
}

func (a *Aside) finishDeleting() error {
	if _, err := os.Lstat(a.path(deletingName)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return a.removeStore(a.path(deletingName))
}
