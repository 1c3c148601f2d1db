package daemon

import (
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/internal/usage"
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

func TestStart_InvalidFileIsUsageError(t *testing.T) {
	for _, text := range []string{"min-free: many", "no-such: 1", "keep: [", "tls-key: key", "embeddings-model: m"} {
		file := filepath.Join(t.TempDir(), "node.yaml")
		given := NewOptions()
		check.NoError(t, os.WriteFile(file, []byte(text), 0o600), given.Flags().Set("config", file))

		if _, err := Start(t.Context(), given, Program{}); !usage.Is(err) {
			t.Errorf("%q gives %v, want a usage error, after which systemd does not restart the node", text, err)
		}
	}
}
