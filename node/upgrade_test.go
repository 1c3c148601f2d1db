package node

import (
	"archive/tar"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/tarball"
)

var keepDataDir = flag.Bool("keep-data-dir", false, "create the archive of the current state version in testdata/datadirs")

const (
	keptArchivesDir = "testdata/datadirs"
	keptEntriesMin  = 200 // fewest entries in a kept ledger
	keptRetries     = 10  // proofs that are stored and sent again later
)

// keptManifest describes a kept data directory. It is in the same archive.
type keptManifest struct {
	Entries  int64    `json:"entries"`
	Root     string   `json:"root"`  // over all of them
	State    string   `json:"state"` // commitment after all of them
	AgentID  string   `json:"agent_id"`
	Session  string   `json:"session"`
	Head     string   `json:"head"` // of that session, in state active
	Proofs   [][]byte `json:"proofs"`
	Receipts []int64  `json:"receipts"` // index of each proof's entry
}

const (
	keptDataDirName  = "home"
	keptManifestName = "kept.json"
	keptAgentKeyName = "agent.key"
)

// An archive that is written again no longer shows what an earlier build wrote. Only add to this list.
func TestUpgrade_KeptDataDirsAreUnchanged(t *testing.T) {
	want := map[string]string{
		"state-4.tar.gz": "0ca9faf0dab30fc57b628ab15cb02d4bf33a97431bfbf130317f22959a68c145",
		"state-5.tar.gz": "583f65e907ff735d5c5e82c12b3efb43114139eac86efaf7b48fdf48be5b25d9",
	}

	got := map[string]string{}
	for _, archive := range check.Must(filepath.Glob(filepath.Join(keptArchivesDir, "*.tar.gz"))) {
		got[filepath.Base(archive)] = fmt.Sprintf("%x", sha256.Sum256(check.Must(os.ReadFile(archive))))
	}
	check.Equal(t, got, want)
}

// TestUpgrade_OpensKeptDataDirs opens data directories that earlier versions have left, checks them, and submits more
// proofs. There must be one for the current state version. After a change of the version, create it with:
//
//	BIZRA_E2E=1 go test ./node -run TestUpgrade_OpensKeptDataDirs -keep-data-dir
func TestUpgrade_OpensKeptDataDirs(t *testing.T) {
	check.E2E(t)

	current := filepath.Join(keptArchivesDir, fmt.Sprintf("state-%d.tar.gz", fsm.LatestStateVersion))
	if *keepDataDir {
		if _, err := os.Stat(current); err == nil {
			t.Fatalf("%s shows what an earlier build wrote, so it must stay: fix the code, or add a state version", current)
		}
		createKeptDataDir(t, current)
	}

	archives, err := filepath.Glob(filepath.Join(keptArchivesDir, "*.tar.gz"))
	if err != nil {
		t.Fatal(err)
	}

	found := false
	for _, archive := range archives {
		found = found || archive == current
		t.Run(filepath.Base(archive), func(t *testing.T) { checkKeptDataDir(t, archive) })
	}

	if !found {
		t.Errorf("there is no %s: make it with `BIZRA_E2E=1 go test ./node -run %s -keep-data-dir`", current, t.Name())
	}
}

func startSnapshottingNode(t *testing.T, dataDir string) *Node {
	t.Helper()
	n, err := Start(t.Context(), Config{
		DataDir: dataDir, Listen: []string{"/ip4/127.0.0.1/tcp/0"},
		Raft: region.Config{SnapshotEntries: 60, TrailingEntries: 20, SealInterval: 100 * time.Millisecond},
	})
	if err != nil {
		t.Fatal(err)
	}
	awaitReady(t, n)
	return n
}

// createKeptDataDir runs a voter and archives its data directory. That has sessions in several states, branches,
// merges, and a Raft snapshot that truncated the log.
func createKeptDataDir(t *testing.T, archive string) {
	dataDir, fed := newVoterDataDir(t)
	k := &proofSubmitter{t: t, n: startSnapshottingNode(t, dataDir), agent: fed.Operator("a", 0)}
	manifest := keptManifest{AgentID: "agent-1", Session: "kept"}
	agent := fed.Agent(manifest.AgentID, 0)
	k.mustAccept(k.sign("agent.register", map[string]any{
		"region": "a", "agent_id": agent.AgentID, "agent_type": agent.AgentType,
		"public_key": hex.EncodeToString(publicKeyBytes(agent.Key)), "owner": "acme",
	}, ""))
	k.agent = agent
	open := func(id string) fsm.Receipt {
		env := k.sign("session.open", map[string]any{"region": "a", "session": id}, "")
		r := k.mustAccept(env)
		if len(manifest.Proofs) < keptRetries {
			manifest.Proofs, manifest.Receipts = append(manifest.Proofs, env.Canonical()), append(manifest.Receipts, r.Index)
		}
		return r
	}

	for i := 0; k.n.ledgerSize() < keptEntriesMin; i++ {
		id := fmt.Sprintf("s-%d", i)
		r := open(id)
		for _, to := range []string{"active", "computing", "validated", "committed", "active"}[:1+i%5] {
			r = k.mustTransition(id, to, r.Head)
		}
		if i%3 == 0 {
			other := k.mustAccept(k.sign("session.branch", map[string]any{"session": id, "name": "b"}, r.Head))
			k.mustAccept(k.sign("session.merge", map[string]any{"session": id, "heads": []any{r.Head, other.Head}}, r.Head))
		}
	}

	manifest.Head = k.mustTransition(manifest.Session, "active", open(manifest.Session).Head).Head
	if k.n.RaftStatus().SnapshotIndex == 0 {
		t.Fatal("no snapshot was taken: the data directory would not be worth keeping")
	}
	if err := k.n.Close(); err != nil {
		t.Fatal(err)
	}

	report, err := recovery.Fsck(t.Context(), dataDir, t.TempDir(), func(string, int64, int64) {})
	if err != nil {
		t.Fatal(err)
	}

	manifest.Entries, manifest.Root, manifest.State = report.Entries, hex.EncodeToString(report.Root[:]), hex.EncodeToString(report.State[:])
	if err := packDataDir(archive, dataDir, agent.Key, manifest); err != nil {
		t.Fatal(err)
	}
}

func publicKeyBytes(k *pci.PrivateKey) []byte {
	public := k.Public()
	return public[:]
}

// checkKeptDataDir unpacks an archive and starts a node on it, as an upgrade does.
func checkKeptDataDir(t *testing.T, archive string) {
	dir := tarball.Extract(t, archive)
	dataDir := filepath.Join(dir, keptDataDirName)
	b, err := os.ReadFile(filepath.Join(dir, keptManifestName))
	if err != nil {
		t.Fatal(err)
	}
	var manifest keptManifest
	if err := json.Unmarshal(b, &manifest); err != nil {
		t.Fatal(err)
	}
	key, err := pci.LoadKey(filepath.Join(dir, keptAgentKeyName))
	if err != nil {
		t.Fatal(err)
	}
	fsck := func() recovery.FsckReport {
		r, err := recovery.Fsck(t.Context(), dataDir, t.TempDir(), func(string, int64, int64) {})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	report := fsck()
	if report.Entries != manifest.Entries || hex.EncodeToString(report.Root[:]) != manifest.Root || hex.EncodeToString(report.State[:]) != manifest.State {
		t.Errorf("it holds %d entries, root %x, state %x; %+v was kept",
			report.Entries, report.Root, report.State, manifest)
	}
	if manifest.Entries < keptEntriesMin || len(manifest.Proofs) < keptRetries {
		t.Errorf("only %d entries and %d proofs were kept: the test does not test", manifest.Entries, len(manifest.Proofs))
	}

	n := startSnapshottingNode(t, dataDir)
	k := &proofSubmitter{t: t, n: n, agent: &fsmtest.Sender{Key: key, AgentID: manifest.AgentID, AgentType: pci.AgentPAT}}
	k.agent.Follow(n.Document())
	for i, p := range manifest.Proofs {
		outcomes, err := n.Submit(t.Context(), [][]byte{p})
		if err != nil {
			t.Fatal(err)
		}
		if r := outcomes[0].Receipt; !r.Repeated || r.Index != manifest.Receipts[i] {
			t.Errorf("proof %d sent again: %+v, its entry was %d", i, outcomes[0], manifest.Receipts[i])
		}
	}
	k.mustTransition(manifest.Session, "computing", manifest.Head)
	k.mustAccept(k.sign("session.open", map[string]any{"region": "a", "session": "after"}, ""))
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if again := fsck(); again.Entries < manifest.Entries+2 {
		t.Errorf("%d entries after going on from %d", again.Entries, manifest.Entries)
	}
}

// packDataDir writes the archive of a data directory.
func packDataDir(archive, dataDir string, agent *pci.PrivateKey, manifest keptManifest) (err error) {
	b, err := json.MarshalIndent(manifest, "", " ")
	if err != nil {
		return err
	}

	parent := filepath.Dir(dataDir)
	agentKey := filepath.Join(parent, keptAgentKeyName)
	if err := errors.Join(agent.Save(agentKey), os.WriteFile(filepath.Join(parent, keptManifestName), b, 0o600)); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		return err
	}

	f, err := os.Create(archive)
	if err != nil {
		return err
	}

	zipped, err := gzip.NewWriterLevel(f, gzip.BestCompression)
	if err != nil {
		return err
	}

	out := tar.NewWriter(zipped)
	defer func() { err = errors.Join(err, out.Close(), zipped.Close(), f.Close()) }()

	add := func(path, name string) error {
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := out.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(b))}); err != nil {
			return err
		}
		_, err = out.Write(b)
		return err
	}
	if err := errors.Join(add(agentKey, keptAgentKeyName), add(filepath.Join(parent, keptManifestName), keptManifestName)); err != nil {
		return err
	}

	return filepath.WalkDir(dataDir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		rel, err := filepath.Rel(dataDir, path)
		if err != nil {
			return err
		}
		return add(path, keptDataDirName+"/"+filepath.ToSlash(rel))
	})
}
