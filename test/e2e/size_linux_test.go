package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/wrongclock"
)

// The floors, and the jobs that have targets.
const (
	floorGrep  = "grep of the attachments"
	floorTar   = "tar, zstd and SHA-256 of the data"
	floorCopy  = "cp of the data"
	floorStart = "--version"

	jobRareValue   = "log --text ORDER"
	jobFullBackup  = "ledger backup, full"
	jobSmallBackup = "ledger backup, one new call"
	jobRestore     = "region recover --backup"
)

// BenchmarkSize measures each job through its command or route, at a tenth of BIZRA_OPERATIONS calls and at all of them.
// BIZRA_JOBS selects jobs by a regular expression, and BIZRA_COPY names a directory for a copy of the region. BIZRA_SHAPE
// may list any of these:
//
//	federated  three other regions cosign
//	pruned     the voter has pruned as many older calls as the smaller size has
//	world      the texts are in many scripts
func BenchmarkSize(b *testing.B) {
	large := intFromEnv(b, "BIZRA_OPERATIONS", 300_000)
	for b.Loop() {
		run := startSizeRun(b, os.Getenv("BIZRA_SHAPE"), large/10)
		for _, calls := range []int{large / 10, large} {
			run.measureCommits(calls)
			run.measureSearches()
			run.measureSmallAnswers()
			run.measureBulk(filepath.Join(run.r.Dir, fmt.Sprint(calls)))
		}

		run.measureLongInputs()
		run.print(large/10, large)
		run.printTargets()

		// A profiler needs the data without the wait.
		if dir := os.Getenv("BIZRA_COPY"); dir != "" {
			run.voter.Stop()
			run.run(exec.CommandContext(b.Context(), "cp", "-a", run.r.Dir, dir))
		}
	}
}

type sizeRun struct {
	*costTable
	r     *Region
	voter *Node
	shop  *shop

	pruned int // calls
	erased int // so that each size erases other calls
}

func startSizeRun(b *testing.B, shape string, prunedCalls int) *sizeRun {
	b.Helper()
	policy := filepath.Join(b.TempDir(), "policy.yaml")
	check.NoError(b, os.WriteFile(policy, []byte(shopPolicy), 0o600))

	names, words := []string{"a"}, englishWords
	if strings.Contains(shape, "federated") {
		names = append(names, "b", "c", "d")
	}
	if strings.Contains(shape, "world") {
		words = worldWords
	}

	flags := []string{"--log-level", "warn", "--request-rate", "0"}
	regions := BootstrapFederation(b, Options{Name: "size", Voters: 1, Flags: flags, Federation: []string{"--constitution", policy}}, names...)
	run := &sizeRun{r: regions[0], voter: regions[0].Voters[0], shop: newShop(b, regions[0], words)}
	run.costTable = newCostTable(b, func() int { return run.voter.Process().PID() })

	run.run(run.bizra("keygen", "--out", "step.key"))
	run.run(run.bizra("access", "register", "step=step.key", "--owner", "owner-0", "--operator-key", run.r.Operator))
	stricter := shopPolicy + "  - {name: no-notes, deny: {tool: add_note}, when: size(args.text) > 900}\n"
	check.NoError(b, os.WriteFile(filepath.Join(run.r.Dir, "stricter.yaml"), []byte(stricter), 0o600))

	if strings.Contains(shape, "pruned") {
		run.prune(b, regions, prunedCalls)
	}
	return run
}

// prune submits calls, and lets days pass until the voter has pruned them.
func (s *sizeRun) prune(b *testing.B, regions []*Region, calls int) {
	b.Helper()
	s.shop.fill(calls)
	own := wrongclock.Copy(b, check.Must(os.Executable()), 0)
	b.Cleanup(func() { own.Set(b, os.Getpid(), 0) })

	// A node notes the age of its entries, and prunes, five seconds after it starts.
	s.voter.flags = []string{"--keep", "2d", "--archive", archiveOf(s.r)}
	days := &retentionRun{b: b, regions: regions, own: own}
	for day := 1; day <= 7; day++ {
		days.setClocksToDay(day)
		s.shop.short, s.shop.long = [shopSessions]*shopSession{}, shopSession{id: fmt.Sprint("day-", day), agent: shopAgents - 1}
		s.shop.fill(s.shop.calls + 1)
		s.run(s.bizra("ledger", "backup", "--out", archiveOf(s.r)))
		s.voter.Stop()
		s.voter.Start()
		<-time.After(6 * time.Second)
	}

	check.Eventually(b, Patience, "the voter prunes", func() bool {
		status, err := s.voter.Status(b.Context())
		return err == nil && status.Ledger.First >= int64(calls)/2
	})

	s.pruned = s.shop.calls
	s.shop.order, s.shop.long = "", shopSession{id: "long", agent: shopAgents - 1}
}

// bizra returns a command for the voter.
func (s *sizeRun) bizra(args ...string) *exec.Cmd {
	c := exec.CommandContext(s.tb.Context(), s.r.binary, args...)
	c.Dir = s.r.Dir
	c.Env = []string{"HOME=" + s.r.Dir, "TMPDIR=" + os.TempDir(), "BIZRA_NODE=" + s.voter.Ready.HTTP}
	return c
}

// fillIn replaces the placeholders in a command line or a path.
func (s *sizeRun) fillIn(text string) string {
	entry := fmt.Sprint(check.Must(s.voter.Client().Calls("").List(s.tb.Context(), wire.CallQuery{LedgerSession: s.shop.session})).Calls[0].ID)
	return strings.NewReplacer("ORDER", s.shop.order, "CONVERSATION", s.shop.conversation, "SESSION", s.shop.session,
		"ENTRY", entry, "DOCUMENT", s.r.Document, "OPERATOR", s.r.Operator).Replace(text)
}

// job returns a job that runs bizra with a command line, or gets a path from the voter.
func (s *sizeRun) job(line string, codes ...int) func() jobCost {
	line = s.fillIn(line)
	if !strings.HasPrefix(line, "/") {
		return func() jobCost { return s.run(s.bizra(strings.Fields(line)...), codes...) }
	}

	return func() jobCost {
		request := check.Must(http.NewRequestWithContext(s.tb.Context(), http.MethodGet, s.voter.Ready.HTTP+line, nil))
		response := check.Must(http.DefaultClient.Do(request))
		defer response.Body.Close()

		if body := check.Must(io.ReadAll(response.Body)); response.StatusCode != http.StatusOK || strings.Contains(string(body), "Failed to ") {
			s.tb.Errorf("GET %s: status %d: %.300s", line, response.StatusCode, body)
		}
		return jobCost{}
	}
}

// shell returns a job that runs a script in the voter's data directory.
func (s *sizeRun) shell(script string) func() jobCost {
	return func() jobCost {
		c := exec.CommandContext(s.tb.Context(), "sh", "-c", script)
		c.Dir = s.voter.DataDir
		return s.run(c)
	}
}

func (s *sizeRun) measureCommits(calls int) {
	commit := func() jobCost {
		before := cpuTimeOf(os.Getpid())
		s.shop.fill(s.pruned + calls)
		return jobCost{client: cpuTimeOf(os.Getpid()) - before}
	}
	s.measure("commit", commit)
	commit()

	s.measure("restart after SIGKILL", func() jobCost { s.voter.Kill(); timeToReady(s.voter); return jobCost{} })
	s.measure("restart", func() jobCost { s.voter.Stop(); timeToReady(s.voter); return jobCost{} })

	search := func() jobCost { return s.run(s.bizra("log", "-n", "1")) }
	s.measure("first search, with the index build", func() jobCost {
		s.voter.Stop()
		for _, file := range check.Must(filepath.Glob(filepath.Join(s.voter.DataDir, "callindex.db*"))) {
			check.NoError(s.tb, os.Remove(file))
		}
		timeToReady(s.voter)
		return search()
	})
	search()
}

func (s *sizeRun) measureSearches() {
	s.measureBest(floorGrep, s.shell("grep -rac -F "+s.shop.order+" attachments >/dev/zero"))
	for _, line := range []string{
		jobRareValue, "log --text ORDER*", "log --text *ORDER*", "log --text absent", "log --text 不在", "log --session CONVERSATION",
		"/v1/attachments/count?session=SESSION", "/calls?text=ORDER",
	} {
		s.floors[line] = floorGrep
		s.measureBest(line, s.job(line))
	}
}

func (s *sizeRun) measureSmallAnswers() {
	const commands = `--version, --help, status, doctor, log, log --verdict denied, log --verdict recorded,
		log --agent support-007, log --agent nobody, log --person owner-3, log --effect money, log --effect personal,
		log --tool refund, log --tool nope, log --tool get_*, log --tool nope*, log --rule small-exports, log --rule points-per-day,
		log --by ada, log --result failed, log --result blocked, log --since 1h, log --until 2020-01-01, log --session long,
		log --text parcel, log show ENTRY, session show SESSION, session show long --limit 20, agent list, agent show support-007,
		access list, approve, bundle ENTRY --out b.json --yes, bundle --session long --out bl.json --yes,
		bundle --session long --state --out bs.json --yes, verify b.json --federation DOCUMENT, verify bs.json --federation DOCUMENT`
	const paths = `/ /calls /calls?verdict=denied /calls?verdict=allowed /calls?agent=support-007 /calls?since=7d /calls/ENTRY
		/approvals /sessions /sessions/long /sessions/SESSION /governance /agents /ledger /network /market /models /memory /verify
		/docs /v1/status /metrics /v1/calls?limit=100 /v1/calls/agents /v1/calls/counts?step=1h /v1/calls/scores?step=1h
		/v1/calls/models /v1/entries?limit=100 /v1/entries?outcome=denied /v1/entries?action=approval.grant /v1/entries?search=ORDER
		/v1/entries/counts?step=1h /v1/entries/sessions /v1/sessions /v1/sessions/long /v1/sessions/long/history
		/v1/sessions/long/trace /v1/agents /v1/approvals /v1/approvals?state=approved /v1/spending /v1/proofs/ENTRY
		/v1/proofs/ENTRY/bundle /v1/certificates /checkpoint /v1/network`

	for line := range strings.SplitSeq(commands, ",") {
		line = strings.TrimSpace(line)
		s.floors[line] = floorStart
		s.measureBest(line, s.job(line, 1)) // doctor warns of a single voter
	}
	for path := range strings.FieldsSeq(paths) {
		s.measureBest(path, s.job(path))
	}

	first := check.Must(s.voter.Status(s.tb.Context())).Ledger.First
	s.measureBest("/tile/entries/N", s.job(fmt.Sprintf("/tile/entries/%03d", first/256+3)))
	s.measure("session step", s.job(fmt.Sprintf("session step x%d --tool get_order --args {} --key step.key --agent-id step", s.shop.calls)))
}

// measureBulk keeps its files in a new directory.
func (s *sizeRun) measureBulk(dir string) {
	check.NoError(s.tb, os.Mkdir(dir, 0o700))
	defer os.RemoveAll(dir)
	add := func(name, floor, line string, codes ...int) {
		s.floors[name] = floor
		s.measure(name, s.job(strings.ReplaceAll(line, "DIR", dir), codes...))
	}

	const data = "state attachments"
	s.measure(floorTar, s.shell("tar c "+data+" | zstd -q -T1 >/dev/zero; find "+data+" -type f -exec sha256sum {} + >/dev/zero"))
	s.measure(floorCopy, s.shell("cp -r "+data+" "+dir+"; true")) // a file may be gone

	add("log -n 0 --json", floorGrep, "log -n 0 --json")
	add("session show long", "", "session show long")
	add("session list", "", "session list")
	add("replay --since 7d", "", "replay --since 7d --constitution stricter.yaml", 1)

	const backup = "ledger backup --federation DOCUMENT --out DIR/backup"
	add(jobFullBackup, floorTar, backup)
	s.shop.submitTexts(16, s.shop.drawCoding)
	add(jobSmallBackup, floorStart, backup)

	const audit = "ledger audit --federation DOCUMENT"
	add("ledger audit", floorTar, audit+" --progress-dir DIR/audit")
	add("ledger audit, resumed", floorStart, audit+" --progress-dir DIR/audit")
	add("ledger audit --text, resumed", floorGrep, audit+" --progress-dir DIR/audit --text ORDER")
	add("ledger audit --calls --csv, resumed", floorGrep, audit+" --progress-dir DIR/audit --calls --csv")
	if s.selected.MatchString(jobFullBackup) {
		add("ledger audit --backup", floorTar, audit+" --backup DIR/backup")
		s.measureRestore(dir)
	}

	s.measureJoins(dir)
	s.measureErasures()
}

// measureRestore restores a region that has no others. They would refuse a second history.
func (s *sizeRun) measureRestore(dir string) {
	if !strings.Contains(os.Getenv("BIZRA_SHAPE"), "federated") {
		s.floors[jobRestore] = floorTar
		s.measure(jobRestore, s.job("region recover --yes --operator-key OPERATOR --backup "+dir+"/backup --data-dir "+dir+"/restored"))
	}
}

func (s *sizeRun) measureJoins(dir string) {
	const name = "a read replica joins"
	s.floors[name] = floorCopy
	s.measure(name, func() jobCost {
		size := check.Must(s.voter.Status(s.tb.Context())).Ledger.Size
		replica := s.r.Add(filepath.Join(dir, fmt.Sprint("replica-", size)))
		s.r.CreateReplicaDataDir(replica.DataDir, s.voter, s.r.Operator)
		replica.Start("--join", s.voter.Ready.Address)
		defer replica.Stop()

		check.Eventually(s.tb, time.Hour, "the read replica has the ledger", func() bool {
			<-time.After(100 * time.Millisecond) // polling costs the replica CPU time
			status, err := replica.Status(context.WithoutCancel(s.tb.Context()))
			return err == nil && status.Ledger.Size >= size
		})
		return costSoFar(replica)
	})

	var second *Node
	s.floors["a second voter joins"] = floorCopy
	s.measure("a second voter joins", func() jobCost {
		joined, says, code := s.r.AcceptVoter(s.voter, s.r.Operator, fmt.Sprint("second-", s.shop.calls))
		if second = joined; code != 0 {
			s.tb.Fatalf("accept a second voter: exit %d: %s", code, says)
		}
		return costSoFar(second)
	})
	if second != nil {
		operateAt(s.r, s.voter, "access", "revoke", second.Name, "--yes")
		second.Kill()
		check.NoError(s.tb, os.RemoveAll(second.DataDir))
	}
}

func costSoFar(n *Node) jobCost {
	return jobCost{client: cpuTimeOf(n.Process().PID()), clientMiB: peakMiBOf(n.Process().PID())}
}

func (s *sizeRun) measureErasures() {
	latest := check.Must(s.voter.Client().Calls("").List(s.tb.Context(), wire.CallQuery{Tool: "add_note", Limit: 2})).Calls
	s.erased++
	for _, selection := range []string{
		"--call " + latest[0].ID, "--session " + latest[1].Conversation, fmt.Sprint("--agent coder-20", s.erased),
	} {
		name := "ledger erase " + strings.Fields(selection)[0]
		s.floors[name] = floorGrep
		s.measure(name, s.job("ledger erase --yes --operator-key OPERATOR "+selection))
	}
}

// measureLongInputs measures commits whose cost depends on the input, and not on the ledger.
func (s *sizeRun) measureLongInputs() {
	const calls = 1024
	for _, bytes := range []int{1000, 6000, 45_000} {
		for tool, text := range map[string]string{"add_note": s.shop.prose(bytes), "Write": s.shop.code(bytes / 30)} {
			text = strings.Trim(strconv.QuoteToASCII(text), `"`)[:bytes]
			text = strings.NewReplacer(`\n`, "\n", `\t`, "\t").Replace(text)
			s.measure(fmt.Sprintf("commit %d calls of %s with %d bytes", calls, tool, bytes), func() jobCost {
				s.shop.submitTexts(calls, func() client.Action {
					return client.Action{Tool: tool, Input: fields{"file_path": "a.go", "content": text}}
				})
				return jobCost{}
			})
		}
	}
	s.measureBest(jobRareValue+", with the long inputs", s.job(jobRareValue))
}

func (s *sizeRun) printTargets() {
	for _, target := range []struct {
		name      string
		got, most float64
	}{
		{"a rare value, in times grep", s.last(jobRareValue).cpu() / s.last(floorGrep).client.Seconds(), 4},
		{"a full backup, in times its floor", s.last(jobFullBackup).cpu() / s.last(floorTar).client.Seconds(), 9},
		{"an incremental backup, in percent of the full one", 100 * s.last(jobSmallBackup).cpu() / s.last(jobFullBackup).cpu(), 1},
		{"a restore, in MiB", float64(s.last(jobRestore).clientMiB), 300},
	} {
		if target.got > 0 {
			fmt.Fprintf(os.Stdout, "%s: %.1f; the target is %v\n", target.name, target.got, target.most)
		}
	}
}
