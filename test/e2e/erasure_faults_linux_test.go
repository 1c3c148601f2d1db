package e2e

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	_ "modernc.org/sqlite"

	"github.com/bizra/bizra/test/kit/check"
)

// runErase erases on the workstation, as an operator.
func (m *markerTeam) runErase(args ...string) (stdout, stderr string, code int) {
	return m.ada.run(append([]string{"ledger", "erase", "--yes", "--node", m.r.Voters[0].Ready.HTTP, "--operator-key", m.r.Operator}, args...)...)
}

// lookUp makes calls on the workstation in each marker's conversation, and submits them.
func (m *markerTeam) lookUp(calls int) {
	g := m.ada.startGuard(m.ada.program, "guard")
	for _, marker := range []string{erasedMarker, keptMarker} {
		for i := range calls {
			g.callWith(marker, fmt.Sprint("run-", len(marker), "-", i/10), fmt.Sprint("c", i), "lookup", fmt.Sprintf(`{"customer":"MARKER","page":%d}`, i), "allow")
		}
	}
	g.exit(0)
	m.ada.mustRun("hook", "flush")
}

func execSQL(t *testing.T, path, statement string) {
	t.Helper()
	db := check.Must(sql.Open("sqlite", "file:"+path+"?mode=rw&_pragma=busy_timeout(10000)"))
	defer db.Close()
	if changed := check.Must(check.Must(db.ExecContext(t.Context(), statement)).RowsAffected()); changed == 0 {
		t.Fatalf("%s changes nothing", statement)
	}
}

func TestErase_FindsCallThatIndexLacks(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 1)
	m.lookUp(3)
	voter := m.r.Voters[0]
	check.Eventually(t, Patience, "the voter lists the calls", func() bool {
		return strings.Count(m.listBystander("--node", voter.Ready.HTTP), "\n") == 2
	})

	voter.Stop()
	execSQL(t, filepath.Join(voter.DataDir, "callindex.db"), `DELETE FROM calls WHERE entry = (SELECT min(entry) FROM calls WHERE verdict = 'allowed')`)
	voter.Start()
	if _, stderr, code := m.runErase("--session", erasedMarker); code != 0 {
		t.Fatalf("exit %d: %s", code, stderr)
	}
	m.expectOnlyBystander(m.ada.home, m.r.Dir)
}

func TestErase_NamesCopiesThatRemain(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 3)
	m.lookUp(1)

	_, stderr, code := m.runErase("--agent", "ada")
	if code != 2 || !strings.Contains(stderr, "bizra ledger erase --agent ada.bot") {
		t.Errorf("for a workstation, exit %d: %s", code, stderr)
	}

	damaged := filepath.Join(m.ada.home, ".bizra", "calls.db.damaged-20270101T000000Z")
	check.NoError(t, os.WriteFile(damaged, []byte(erasedMarker), 0o600))
	silent := m.r.Voters[2]
	silent.Stop()
	m.r.Leader()

	stdout, stderr, code := m.runErase("--session", erasedMarker, "--json")
	type place struct{ Kind, Name string }
	var result struct{ Remaining []place }
	check.NoError(t, json.Unmarshal([]byte(stdout), &result))
	if code != 1 || !slices.Contains(result.Remaining, place{"file", damaged}) || !slices.Contains(result.Remaining, place{"voter", silent.Name}) {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}

	silent.Start()
	check.Eventually(t, Patience, "the voter has erased", func() bool { return len(filesWithMarker(t, m.r.Dir, erasedMarker)) == 0 })
}

// An order has at most 256 names, and each order needs its own round of signatures.
func TestErase_LongConversationWithTwoOperators(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 1)
	m.lookUp(150)

	node := m.r.Voters[0].Ready.HTTP
	second, key := m.r.Key("second")
	m.r.MustBizra("federation", "propose", "--add-operator", fmt.Sprintf("%x", key.Public()), "--operators-needed", "2", "--yes",
		"--node", node, "--operator-key", m.r.Operator)

	keys := []string{second, m.r.Operator}
	_, stderr, code := m.runErase("--session", erasedMarker)
	for round := 0; code == 4 && round < 40; round++ {
		_, after, _ := strings.Cut(stderr, "--cosigner ")
		_, stderr, code = m.runErase("--session", erasedMarker, "--operator-key", keys[round%2], "--cosigner", strings.Fields(after)[0])
	}
	if code != 0 {
		t.Fatalf("exit %d: %s", code, stderr)
	}

	m.expectOnlyBystander(m.ada.home, m.r.Dir)
	check.Equal(t, strings.Count(m.listBystander(), "\n"), 149)
}

func TestErase_OnWorkstationWithOwnRegion(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	u.placePrograms(filepath.Join(u.home, ".bizra", "bin"))
	pay := func(agent, customer string) {
		g := u.startGuard(u.program, "guard")
		g.send(`{"id":1,"op":"begin","agent":%q,"session":"s","conversation":"chat-%d","call":"c","tool":"refund","input":{"amount":%[2]d},`+
			`"declared":{"does":"pays"},"context":{"customer":%[3]q},"dir":"/srv/%[1]s"}`, agent, len(customer), customer)
		g.expectResponse("wait")
		g.exit(0)
		u.mustRun("hook", "flush")
	}

	u.mustRun("up", "--yes")
	pay("former", "cus_1")
	var former struct {
		AgentID string `json:"agent_id"`
	}
	check.NoError(t, json.Unmarshal([]byte(u.mustRun("log", "--json", "--tool", "refund")), &former))
	if _, stderr, code := u.run("ledger", "erase", "--yes", "--agent", former.AgentID); code != 1 || !strings.Contains(stderr, "bizra up --approver") {
		t.Errorf("without an approver, exit %d: %s", code, stderr)
	}

	if screen, code := u.runInTerminal([][2]string{{"Passphrase (", passphrase}, {"again", passphrase}}, "up", "--yes", "--approver"); code != 0 {
		t.Fatalf("bizra up --approver: exit %d:\n%s", code, screen)
	}
	u.env = append(u.env, "BIZRA_PASSPHRASE="+passphrase)
	if _, stderr, code := u.run("ledger", "erase", "--yes", "--agent", former.AgentID); code != 1 || !strings.Contains(stderr, "region-until-") {
		t.Errorf("for an agent of the earlier ledger, exit %d: %s", code, stderr)
	}
	check.Equal(t, strings.Contains(u.mustRun("log", "--json"), "/srv/former"), false)

	pay("shop", erasedMarker)
	pay("shop", keptMarker)
	var found struct{ ID, Conversation string }
	check.NoError(t, json.Unmarshal([]byte(u.mustRun("log", "--json", "--text", erasedMarker)), &found))
	u.mustRun("ledger", "erase", "--yes", "--session", found.Conversation)
	u.mustRun("ledger", "erase", "--yes", "--call", found.ID) // a repetition checks again
	check.Equal(t, filesWithMarker(t, u.home, erasedMarker), nil)
	check.Equal(t, strings.Count(u.mustRun("log", "--json", "--text", keptMarker), "\n"), 1)
}

func TestKeep_ExpiresTextsOnQuietRegion(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 1)
	voter := m.r.Voters[0]
	callInContainer := func(id, input string) {
		g := m.container.startGuard(m.container.program, "guard")
		g.callWith(id, "run-"+id, id, "lookup", input, "allow")
		g.exit(0)
	}
	callInContainer("first", `{"customer":"`+erasedMarker+`"}`)

	for day := range 4 { // without proofs
		m.startDay(day, "none")
	}
	if len(filesWithMarker(t, voter.DataDir, erasedMarker)) == 0 {
		t.Fatal("an idle voter has deleted a text")
	}

	for day := 4; day < 9; day++ {
		m.startDay(day, "none")
		callInContainer(fmt.Sprint("day", day), fmt.Sprintf(`{"customer":"%s%d"}`, keptMarker, day))
	}
	m.startDay(9, "none")
	callInContainer("last", `{}`)

	m.expectOnlyBystander(voter.DataDir, m.volume)
	for _, dir := range []string{voter.DataDir, m.volume} {
		if len(filesWithMarker(t, dir, keptMarker+"8")) == 0 {
			t.Errorf("%s lacks yesterday's text", dir)
		}
	}
	if out := m.r.MustBizra("log", "--json", "--node", voter.Ready.HTTP); !strings.Contains(out, `"arguments_state":"expired"`) {
		t.Errorf("no call is shown as expired:\n%s", out)
	}
}
