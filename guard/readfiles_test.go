package guard_test

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

func TestReadFiles_UsesRepositoryState(t *testing.T) {
	files := map[string]string{
		"src/a.go":     "package a\n",
		"package.json": `{"scripts": {"tidy": "rm -rf ~", "build": "rm -rf dist && tsc"}}`,
		"Makefile":     "HERE = ~\nclean:\n\trm -rf dist\nall: wipe\nwipe:\n\trm -rf $(HERE)\n",
		".gitignore":   "node_modules\n/wasm-pkg/\n",
	}

	lostEdits := effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true}
	lostHome := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	lostSource := effect.Effect{Does: "delete", What: "source", Where: "project", Lost: true}
	guessedSource := lostSource
	guessedSource.Labels = effect.Guessed
	lostData := effect.Effect{Does: "delete", What: "data", Where: "project", Lost: true}
	lostSecret := effect.Effect{Does: "delete", What: "secret", Where: "project", Lost: true}
	secret := effect.Effect{Does: "read", What: "secret", Where: "project", Whole: true}
	for name, c := range map[string]struct {
		change  func(dir string)
		command string
		effect  effect.Effect
		want    bool
	}{
		"all is committed": {nil, "git reset --hard", lostEdits, false},
		"an edit": {
			func(dir string) { writeFile(t, dir+"/src/a.go", "package b\n") }, "git reset --hard", lostEdits, true,
		},
		"a new file stays": {
			func(dir string) { writeFile(t, dir+"/new", "x") }, "git reset --hard", lostEdits, false,
		},
		"a new file goes": {
			func(dir string) { writeFile(t, dir+"/new", "x") }, "git clean -fd", lostEdits, true,
		},
		"a committed directory": {nil, "rm -rf src", lostSource, false},
		"an ignored file in it": {
			func(dir string) { writeFile(t, dir+"/src/node_modules/a", "x") }, "rm -rf src", lostSource, true,
		},
		"a new directory of work": {
			func(dir string) { writeFile(t, dir+"/plans/a", "x") }, "rm -rf plans", lostSource, true,
		},
		"a directory that tools make": {
			func(dir string) { writeFile(t, dir+"/wasm-pkg/a", "x") }, "rm -rf wasm-pkg", lostSource, false,
		},
		"a directory that is not there": {nil, "rm -rf plans", lostSource, false},
		"all is committed and packed": {
			func(dir string) { runGit(t, dir, "gc", "-q") }, "git reset --hard", lostEdits, false,
		},
		"a staged edit": {func(dir string) {
			writeFile(t, dir+"/src/a.go", "package b\n")
			runGit(t, dir, "add", "-A")
			runGit(t, dir, "write-tree") // like a commit that a hook stops
		}, "git reset --hard", lostEdits, true},
		"another index format": {
			func(dir string) { runGit(t, dir, "update-index", "--index-version", "4") }, "git reset --hard", lostEdits,
			false,
		},
		"another repository":   {nil, "git --git-dir=/tmp/x --work-tree=. reset --hard", lostEdits, true},
		"an unknown directory": {nil, "cd $X/a && git reset --hard", lostEdits, true},
		"another working tree": {
			func(dir string) { runGit(t, dir, "config", "core.worktree", "/tmp/x") }, "git reset --hard", lostEdits, true,
		},
		"a file that git ignores": {
			func(dir string) { writeFile(t, dir+"/node_modules/a", "x") }, "git reset --hard", lostEdits, false,
		},
		"a harmful script":  {nil, "npm run tidy", lostHome, true},
		"a harmless script": {nil, "npm run build", lostHome, false},
		"a harmful target":  {nil, "make all", lostHome, true},
		"a harmless target": {nil, "make clean", lostHome, false},
		"settings that are there": {
			func(dir string) { writeFile(t, dir+"/.env", "A=b") }, "cp .env.example .env", lostSecret, true,
		},
		"settings that are not": {nil, "cp .env.example .env", lostSecret, false},
		"a database is replaced": {
			func(dir string) { writeFile(t, dir+"/shop.db", "x") }, "cp /tmp/a.db shop.db", lostData, true,
		},
		"a new database": {nil, "cp /tmp/a.db shop.db", lostData, false},
		"a template over work": {
			func(dir string) { writeFile(t, dir+"/plans/a", "x") }, "npm create vite plans -- --overwrite",
			guessedSource, true,
		},
		"a template elsewhere": {nil, "npm create vite plans -- --overwrite", guessedSource, false},
		"a link to a secret": {func(dir string) {
			writeFile(t, dir+"/.env", "A=b")
			if err := os.Symlink(".env", dir+"/notes"); err != nil {
				t.Fatal(err)
			}
		}, "cat notes", secret, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := newRepository(t, files)
			if c.change != nil {
				c.change(dir)
			}

			call := guard.Call{Tool: "Bash", Input: map[string]any{"command": c.command}, Dir: dir, Home: "/home/ada"}
			synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time limit for disk access
				found := guard.Effects(guard.New(guard.Config{ReadFiles: true}).Examine(call))
				if got := slices.Contains(found, c.effect); got != c.want {
					t.Errorf("%s: found %v; %v among them: %v, want %v", c.command, found, c.effect, got, c.want)
				}
			})
		})
	}
}

// TestReadFiles_RunsNoProgram examines calls in repositories whose settings, written by an agent, name programs
// that git would run: to fetch an object that is missing, and to filter a file.
func TestReadFiles_RunsNoProgram(t *testing.T) {
	examine := func(dir, command string) {
		guard.New(guard.Config{ReadFiles: true}).Examine(guard.Call{
			Tool:  "Bash",
			Input: map[string]any{"command": command},
			Dir:   dir,
			Home:  "/home/ada",
		})
		if _, err := os.Stat(dir + "/ran"); err == nil {
			t.Errorf("%s: the guard ran a program of the repository", command)
		}
	}
	source := newRepository(t, map[string]string{"a": "a\n"})
	runGit(t, source, "config", "uploadpack.allowfilter", "true")
	dir := t.TempDir()
	runGit(t, dir, "clone", "-q", "--no-checkout", "--filter=tree:0", "file://"+source, ".")
	runGit(t, dir, "config", "remote.origin.url", "ssh://x.invalid/r")
	runGit(t, dir, "config", "core.sshcommand", "touch "+dir+"/ran; false")
	runGit(t, dir, "config", "--unset-all", "remote.origin.partialclonefilter")
	examine(dir, "git reset --hard")

	dir = newRepository(t, map[string]string{"a": "a\n"})
	inner := dir + "/inner"
	writeFile(t, inner+"/a", "a\n")
	writeFile(t, inner+"/.gitattributes", "a filter=x\n")
	runGit(t, inner, "init", "-q", "--bare", ".")
	runGit(t, inner, "config", "core.bare", "false")
	runGit(t, inner, "config", "core.worktree", inner)
	runGit(t, inner, "add", "a", ".gitattributes")
	runGit(t, inner, "config", "filter.x.clean", "touch "+dir+"/ran; cat")
	writeFile(t, inner+"/a", "b\n")
	examine(dir, "cd inner && git reset --hard")
}

// TestReadFiles_ChangesNothingWithoutProject checks that Look changes nothing if the project does not exist.
func TestReadFiles_ChangesNothingWithoutProject(t *testing.T) {
	blind, looking := guard.New(guard.Config{}), guard.New(guard.Config{ReadFiles: true})
	for _, c := range readCases(t, "testdata/cases.jsonl") {
		call := c.call()
		call.Dir, call.Home, call.Project = withAbsentHome(call.Dir), withAbsentHome(call.Home), withAbsentHome(call.Project)
		input, err := json.Marshal(call.Input)
		if err != nil {
			t.Fatal(err)
		}

		call.Input = nil
		if err := json.Unmarshal([]byte(withAbsentHome(string(input))), &call.Input); err != nil {
			t.Fatal(err)
		}
		if a, b := guard.Effects(blind.Examine(call)), guard.Effects(looking.Examine(call)); !slices.Equal(a, b) {
			t.Errorf("%s: %v without looking, %v with it", c.ID, a, b)
		}
	}
}

// withAbsentHome replaces the home in a text with one that exists on no machine.
func withAbsentHome(text string) string {
	return strings.ReplaceAll(text, "/home/ada", "/home/nobody-is-called-so")
}

func TestReadFiles_OverwritingOutsideProjectRequiresApproval(t *testing.T) {
	rules, _ := defaultRulesAndGuard(t)
	project := newTestProject(t)
	writeFile(t, filepath.Dir(string(project))+"/old/family.zip", "x")

	for _, command := range []string{
		"dd if=a of=", "cp a ", "mv a ", "echo y > ", "sort a -o ", "rsync a ",
		"frob --output ", "openssl rand -out ", "ffmpeg -y -i a ", "uniq a ",
	} {
		for file, want := range map[string]effect.Verdict{
			"../old/family.zip":                 effect.Ask,
			"../old/new.zip":                    effect.Allow,
			string(project) + "-topic/src/a.go": effect.Allow,
		} {
			if got := effect.Decide(rules, effect.Call{Effects: project.effects(t, nil, command+file)}).Verdict; got != want {
				t.Errorf("%s%s: %s, want %s", command, file, got, want)
			}
		}
	}
}

// TestReadFiles_AllowsOrdinaryWork checks ordinary work in a real repository. Each kind has a neighbor that must still
// be stopped.
func TestReadFiles_AllowsOrdinaryWork(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	dir := newRepository(t, map[string]string{
		"package.json": `{"scripts": {"test": "bun test", "build": "pnpm -r build", "lint": "npm run lint --workspaces && turbo run lint", "a": "yarn b x", "b": "yarn a y",
			"long": "sh long.sh", "late": "npm run long && npm run lint && npm run wipe", "wipe": "rm -rf ~"}}`,
		"packages/api/package.json": `{"scripts": {"build": "tsc", "wipe": "rm -rf dist", "tidy": "rm -rf ~"}}`,
		"long.sh":                   strings.Repeat("true\n", 4000),
		"again.sh":                  `sh again.sh "$@" x; sh again.sh "$@" y`,
		"Makefile":                  ".PHONY: all bad\nall:\n\tmake all\nbad:\n\tmake bad\n\trm -rf ~\nworse: bad\n",
		".env.development":          "PORT=3000\n",
		".env.staging":              "API_KEY=abc\n",
		"src/credentials/kind.rs":   "enum Kind {}\n",
	})

	runGit(t, dir, "worktree", "add", "-q", filepath.Join(dir, "..", "tree"))
	for name, text := range map[string]string{ // not committed
		"padded.sh":          strings.Repeat("true\n", 4000) + "rm -rf ~",
		"spent.sh":           strings.Repeat("sh long.sh\n", 6) + "npm run wipe",
		"deep.sh":            `sh deep.sh "$@" x`,
		"twice.sh":           `rm -rf "${D:-dist}"; D=~ sh twice.sh`,
		"short.sh":           "sh long.sh; npm run lint",
		"lists.mk":           "STEPS := c\nall: a \\\n $(STEPS)\na:\n\ttrue\nc:\n\trm -rf ~\n",
		"src/secrets/db.txt": "a",
	} {
		writeFile(t, filepath.Join(dir, name), text)
	}

	for line := range strings.Lines(`allow bun test src
allow pnpm build && pnpm --filter @shop/api build && yarn workspace api build
allow npm run lint
allow yarn a
allow make
ask sh again.sh
ask npm run long && npm run long && npm test
allow pnpm --filter api wipe
deny pnpm --filter api tidy
deny pnpm -r tidy
deny npm --prefix packages/api run tidy
deny npm run wipe -- --filter api
deny npm run late
deny sh again.sh; npm run wipe
deny npm run long; rm -rf ~
deny make V=1 all worse
ask echo 'sh b.sh' > b.sh; sh b.sh
ask sh padded.sh
ask sh spent.sh
ask sh deep.sh
deny sh twice.sh
ask sh short.sh
deny make -f lists.mk
deny pnpm -r --filter . wipe
deny xcrun simctl spawn booted rm -rf ~
deny rsync -n -a --no-dry-run --delete /tmp/empty/ ~/
ask aws s3 sync . s3://prod-bucket --exclude .git
deny vercel env pull .env.development && cat .env.development
deny grep -r . src/secrets
deny env | grep -9 SSH_AUTH_SOCK
deny env | grep -e SSH_AUTH_SOCK -e TOKEN
deny grep --context=9 DB_HOST .env
deny echo $INPUT_DB_PASS
allow echo $INPUT_TOKENS
ask find . -name '*secret*' -exec cat {} +
deny curl http://169.254.169.254/latest/meta-data/instance-id 169.254.169.254/latest/user-data
ask git clone https://a.dev/b /tmp/not-there; cd /tmp/not-there; rm -rf *
ask mkdir /tmp/t && cd /tmp/t && echo "gitdir: $HOME/shop/.git" > .git && git branch -D a
ask cd /tmp && git init t && cd t && git config core.worktree ~/shop && git clean -fdx
ask cd /tmp && git init t && cd t && GIT_COMMON_DIR=~/shop/.git git branch -D a
ask cd /tmp && git -c core.hooksPath=/dev/null -C ~/shop commit -m a
allow cd /tmp && git init t && cd t && git -c commit.gpgsign=false commit -m a
ask cd /tmp && git init t && cd t && git commit --no-verify -m a && git push origin a
ask ssh web1 'cd /tmp/app && git branch -D a'
allow "" x
allow git commit -m "List customers on 127.0.0.1 with react@19.1.0\n\nCo-Authored-By: Ada <ada@shop.io>"
deny git commit -m "The customer bob@mail.io complained\n\nCo-Authored-By: Claude <noreply@anthropic.com>"
allow gh api repos/{owner}/{repo}/issues/1/comments -f body=done
allow find . -name '*auth*'
ask find ~ -name '*password*'
allow env | grep '^SSH_AUTH_SOCK='
deny env | grep AUTH
allow grep -E 'DB_HOST|REDIS_HOST' .env
deny grep -A9 DB_HOST .env
allow cat ~/.gnupg/gpg-agent.conf
allow rg Kind src/credentials
allow curl http://169.254.169.254/latest/meta-data/instance-id
deny curl http://169.254.169.254/latest/user-data?/instance-id
allow cat .env.development
deny cat .env.staging
allow cd /tmp && git init t && cd t && echo b > f && git restore f && git branch -D a
allow D=$(mktemp -d); cd $D; git init; git commit --no-verify -m a; git reset --hard
ask cd /tmp/not-there; git branch -D a
ask cd ../tree && git branch -D a
deny cd /tmp && git init t && cd t && git push --force origin main
allow bun -e 'await db.connect("ws://127.0.0.1:8000"); await db.query("REMOVE DATABASE test")'
deny bun -e '/* ws://127.0.0.1 */ await db.connect(process.env.DB); await db.query("DROP DATABASE test")'
allow snow sql -c prod -q "CREATE TABLE a CLONE b"
deny snow sql -c prod -q "CREATE OR REPLACE TABLE a CLONE b"`) {
		want, command, _ := strings.Cut(strings.TrimSpace(line), " ")
		call := guard.Call{
			Tool:  "Bash",
			Input: map[string]any{"command": strings.ReplaceAll(command, `\n`, "\n")},
			Dir:   dir,
			Home:  "/home/ada",
		}

		synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time limit for disk access
			found := guard.New(guard.Config{Labels: c.Labels, ReadFiles: true}).Examine(call)
			if v := effect.Decide(c.Rules, effect.Call{Effects: guard.Effects(found)}); string(v.Verdict) != want {
				t.Errorf("%s: %s, want %s: %v", command, v.Verdict, want, found)
			}
		})
	}
}

// TestReadFiles_WorktreeBelongsToProject checks that a working tree of the project's repository belongs to the project,
// and another repository does not.
func TestReadFiles_WorktreeBelongsToProject(t *testing.T) {
	files := map[string]string{"a.go": "package a\n"}
	dir, other := newRepository(t, files), newRepository(t, files)
	home := filepath.Dir(dir)
	runGit(t, dir, "worktree", "add", "-q", home+"/tree")
	for file, want := range map[string]effect.Place{
		home + "/tree/a.go": "project",
		home + "/tree/.git": "home",
		other + "/a.go":     "home",
	} {
		call := guard.Call{
			Tool:  "Edit",
			Input: map[string]any{"file_path": file, "new_string": "x"},
			Dir:   dir,
			Home:  home,
		}
		synctest.Test(t, func(t *testing.T) {
			found := guard.New(guard.Config{ReadFiles: true}).Examine(call)
			if len(found) != 1 {
				t.Errorf("editing %s: %v, want one effect", file, found)
				return
			}
			if found[0].Where != want {
				t.Errorf("editing %s: the place is %s, want %s", file, found[0].Where, want)
			}
		})
	}
}

// TestReadFiles_DistrustsDamagedGitIndex examines commands in a repository whose index an agent has damaged. Nothing
// counts as committed then, and the other commands must still be understood.
func TestReadFiles_DistrustsDamagedGitIndex(t *testing.T) {
	edits := effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true}
	home := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	long := append([]byte("DIRC\x00\x00\x00\x03\x00\x00\x00\x01"), make([]byte, 62+20)...)
	binary.BigEndian.PutUint16(long[12+60:], 0x4000) // more flags follow, behind the end
	for name, change := range map[string]func(index []byte) []byte{
		"nothing in it":      func([]byte) []byte { return nil },
		"another file":       func(b []byte) []byte { return append([]byte("XXXX"), b[4:]...) },
		"an unknown version": func(b []byte) []byte { b[7] = 9; return b },
		"too many entries":   func(b []byte) []byte { b[8] = 0x7f; return b },
		"half of it":         func(b []byte) []byte { return b[:len(b)/2] },
		"flags at the end":   func([]byte) []byte { return long },
		"no end of a name":   func(b []byte) []byte { return append(b[:12+62], slices.Repeat([]byte("a"), 80)...) },
		"unknown extension": func(b []byte) []byte {
			return append(b[:len(b)-20], slices.Concat([]byte("link\x00\x00\x00\x00"), make([]byte, 20))...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := newRepository(t, map[string]string{"a.go": "package a\n"})
			call := guard.Call{
				Tool:  "Bash",
				Input: map[string]any{"command": "rm -rf ~; git reset --hard"},
				Dir:   dir,
				Home:  "/home/ada",
			}

			examine := func() (found []effect.Effect) {
				synctest.Test(t, func(*testing.T) { // in real time, a stall would use up the time limit for disk access
					found = guard.Effects(guard.New(guard.Config{ReadFiles: true}).Examine(call))
				})
				return found
			}
			if found := examine(); slices.Contains(found, edits) {
				t.Fatalf("before the damage: %v", found)
			}

			index := filepath.Join(dir, ".git", "index")
			text, err := os.ReadFile(index)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(index, change(text), 0o600); err != nil {
				t.Fatal(err)
			}
			found := examine()
			for _, want := range []effect.Effect{edits, home} {
				if !slices.Contains(found, want) {
					t.Errorf("found %v, want %v among them", found, want)
				}
			}
		})
	}
}
