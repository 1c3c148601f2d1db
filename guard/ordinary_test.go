package guard_test

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// TestOrdinary checks ordinary work in a real repository. Each kind has a neighbor that must still be stopped.
func TestOrdinary(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	dir := repository(t, map[string]string{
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

	git(t, dir, "worktree", "add", "-q", filepath.Join(dir, "..", "tree"))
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

		synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for looking
			found := guard.New(guard.Config{Labels: c.Labels, ReadFiles: true}).Examine(call)
			if v := effect.Decide(c.Rules, effect.Call{Effects: guard.Effects(found)}); string(v.Verdict) != want {
				t.Errorf("%s: %s, want %s: %v", command, v.Verdict, want, found)
			}
		})
	}
}

// TestOtherWorkingTree checks that a working tree of the project's repository belongs to the project, and another
// repository does not.
func TestOtherWorkingTree(t *testing.T) {
	files := map[string]string{"a.go": "package a\n"}
	dir, other := repository(t, files), repository(t, files)
	home := filepath.Dir(dir)
	git(t, dir, "worktree", "add", "-q", home+"/tree")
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
			if found := guard.New(guard.Config{ReadFiles: true}).Examine(call); len(found) != 1 || found[0].Where != want {
				t.Errorf("editing %s: %v, want one effect in %s", file, found, want)
			}
		})
	}
}
