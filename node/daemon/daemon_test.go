package daemon

import (
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/test/kit/check"
)

func TestReadReplicaDefaults_AvoidHTTPPortInUse(t *testing.T) {
	check.E2E(t)
	taken := check.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer taken.Close()

	for address, want := range map[string]string{taken.Addr().String(): "127.0.0.1:0", "localhost:0": "localhost:0"} {
		cfg := node.Config{Join: []string{"/ip4/192.0.2.1/tcp/4420"}, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, HTTP: address}
		(&Daemon{started: NewOptions()}).setReadReplicaDefaults(&cfg)
		if cfg.HTTP != want {
			t.Errorf("the default %s becomes %s, want %s", address, cfg.HTTP, want)
		}
	}
}

func TestCPUProfile_IsWrittenOnStop(t *testing.T) {
	check.E2E(t) // stopping a profile takes up to 0.2 s
	o := &Options{cpuProfile: filepath.Join(t.TempDir(), "missing", "cpu")}
	_, err := o.startCPUProfile()
	check.ErrorIs(t, err, fs.ErrNotExist)

	o.cpuProfile = filepath.Join(t.TempDir(), "cpu")
	stop, err := o.startCPUProfile()
	check.NoError(t, err)
	if _, err := o.startCPUProfile(); err == nil {
		t.Error("a second profile has started while the first one runs")
	}

	check.NoError(t, stop())
	if check.Must(os.Stat(o.cpuProfile)).Size() == 0 {
		t.Error("the profile is empty")
	}
}
