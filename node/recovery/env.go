package recovery

import (
	"os"
	"path/filepath"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/p2p"
)

// Env provides a recovery's network, clock and stores. It is a subset of node.Env, which the simulator implements.
type Env interface {
	NewHost(cfg p2p.Config) (host.Host, error)
	OpenStore(dir string, o pebblestore.Options) (store.Store, error)
	RemoveStore(dir string) error
	Wall() time.Time
}

type osEnv struct{}

func (osEnv) NewHost(cfg p2p.Config) (host.Host, error) { return p2p.NewHost(cfg) }
func (osEnv) RemoveStore(dir string) error              { return os.RemoveAll(dir) }
func (osEnv) Wall() time.Time                           { return time.Now() }

func (osEnv) OpenStore(dir string, o pebblestore.Options) (store.Store, error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return nil, err
	}
	return pebblestore.Open(dir, o)
}
