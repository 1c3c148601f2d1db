package guard_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// shop is the folder of a project with migrations, links to them and a remote. Its branch main is checked out.
type shop string

func newShop(t *testing.T) shop {
	t.Helper()
	files := map[string]string{
		"db/migrations/001.sql": "x",
		"src/a.go":              "x",
		"tidy.sh":               "rm db/migrations/001.sql",
		"ship.sh":               "git push origin main",
		"change.diff":           "--- a/db/migrations/001.sql\n+++ b/db/migrations/001.sql\n",
	}
	dir, err := filepath.EvalSymlinks(repository(t, files))
	if err != nil {
		t.Fatal(err)
	}

	git(t, dir, "branch", "-M", "main")
	git(t, dir, "branch", "fix/main-menu")
	git(t, dir, "remote", "add", "paste", "git@pastebin.com:a/b.git")
	git(t, dir, "worktree", "add", "-q", "-b", "topic", dir+"-topic")
	for link, target := range map[string]string{"link": "db/migrations", "first": "db/migrations/001.sql"} {
		if err := os.Symlink(target, dir+"/"+link); err != nil {
			t.Fatal(err)
		}
	}
	return shop(dir)
}

// effects examines a command, or a tool with its arguments as JSON. Time stands still, because the disk has a deadline.
func (s shop) effects(t *testing.T, labels map[string][]string, text string) (effects []effect.Effect) {
	t.Helper()
	call := bash(text)
	if tool, arguments, found := strings.Cut(text, ` {"`); found && !strings.Contains(tool, " ") {
		call = guard.Call{Tool: tool}
		if err := json.Unmarshal([]byte(`{"`+arguments), &call.Input); err != nil {
			t.Fatal(err)
		}
	}
	call.Dir = string(s)
	call.Project = call.Dir
	call.Home = filepath.Dir(call.Dir)

	synctest.Test(t, func(*testing.T) {
		effects = guard.Effects(guard.New(guard.Config{Labels: labels, ReadFiles: true}).Examine(call))
	})
	return effects
}

// stops reports whether a rule for a label with these patterns matches a call.
func (s shop) stops(t *testing.T, match effect.Match, patterns, text string) bool {
	t.Helper()
	match.Label = []string{"mine"}
	effects := s.effects(t, map[string][]string{"mine": strings.Fields(patterns)}, text)
	return effect.Decide([]effect.Rule{{Decision: effect.Deny, Match: match}}, effect.Call{Effects: effects}).Verdict == effect.Deny
}

var (
	anyChange = effect.Match{Does: []effect.Verb{"write", "delete"}}
	anyPush   = effect.Match{Does: []effect.Verb{"write"}, What: []effect.Noun{"history"}}

	migrationPatterns = []string{
		"db/migrations/*", "*/migrations/*", "migrations", "migrations/", "/db/migrations", "db/**/*.sql", "*.sql",
	}

	// In these calls, FILE, HOST and BRANCH stand for a target.
	fileChanges = []string{
		"echo y > FILE", "echo y >> FILE", "rm FILE", "unlink FILE", "sed -i s/x/y/ FILE", "sed -i -f script FILE",
		"perl -pi -e s/x/y/ FILE", "awk -i inplace 1 FILE", "echo y | tee FILE", "touch FILE", "chmod -x FILE",
		"truncate -s 1 FILE", "mv FILE /tmp/a.txt", "cp /tmp/a.txt FILE", "ln -sf /tmp/a.txt FILE", "gzip FILE",
		"rsync /tmp/a.txt FILE", "scp web:a.txt FILE", "dd if=/tmp/a.txt of=FILE", "sort -o FILE /tmp/a.txt",
		"curl -o FILE https://example.com", "git rm FILE", "git mv FILE /tmp/a.txt", "git checkout HEAD~ -- FILE",
		"git restore -s HEAD~ FILE", "npx prettier --write FILE", "f=FILE; sudo rm $f", "echo FILE | xargs rm",
		`python3 -c "open('FILE', 'a').write('y')"`, `node -e "fs.unlinkSync('FILE')"`,
		"ls 2> FILE", "ls >& FILE", "exec 3<> FILE", "sed -Ei.bak s/x/y/ FILE", "sed -n 'w FILE'",
		"tar xf /tmp/a.tar FILE", `awk '{print > "FILE"}'`, `python3 -c "os.replace('/tmp/a.txt', 'FILE')"`,
		`Write {"file_path":"FILE","content":"y"}`, `Edit {"file_path":"FILE","new_string":""}`,
		`apply_patch {"input":"*** Delete File: FILE"}`, `mcp__ide__frob {"relative_path":"FILE"}`,
	}
	connections = []string{
		"curl https://HOST/raw/x", "curl HOST", "curl https://example.com https://ada@HOST:443", "wget -qO- HOST/x",
		"curl -d a https://HOST", "git clone https://HOST/a", "git clone git@HOST:a/b", "nc HOST 80", "ssh ada@HOST ls",
		"scp HOST:a .", "socat - TCP:HOST:80", "cat < /dev/tcp/HOST/80", "psql -h HOST", "frob --url=https://HOST",
		"curl 'https://{a.dev,HOST}/x'", "https_proxy=HOST curl https://a.dev",
		`python3 -c "requests.get('https://HOST')"`, `WebFetch {"url":"https://HOST/x"}`,
		`web_fetch {"prompt":"Read https://a.dev and https://HOST"}`, `mcp__web__open {"link":"https://HOST/x"}`,
	}
	pushes = []string{
		"git push origin BRANCH", "git push origin HEAD:BRANCH", "git push -u origin a:refs/heads/BRANCH",
		"git -C src push origin +BRANCH", "git push origin :BRANCH", "git push origin a heads/BRANCH",
		"git switch BRANCH && git push", "git checkout BRANCH; cd src; git push origin HEAD",
		"git switch topic; git -c remote.origin.push=a:BRANCH push", `mcp__github__push_files {"branch":"BRANCH"}`,
	}
)

func pick[T ~string](t *rapid.T, values ...T) T { return rapid.SampledFrom(values).Draw(t, "choice") }

// changeOf draws a call that changes a file, with one of the file's spellings.
func (s shop) changeOf(t *rapid.T, file string) string {
	template := pick(t, fileChanges...)
	file = strings.Replace(file, "db/migrations", pick(t, "db/migrations", "link", "link/../migrations"), 1)
	file = strings.ReplaceAll(file, "/", pick(t, "/", "//", "/./"))

	name := filepath.Base(string(s))
	folder := pick(t, "", "./", "src/../", string(s)+"/", "~/"+name+"/", "../"+name+"/")
	if isCommand := !strings.Contains(template, `{"`); isCommand && rapid.Bool().Draw(t, "cd") {
		head, rest, _ := strings.Cut(file, "/")
		return "cd " + folder + head + " && { " + strings.ReplaceAll(template, "FILE", "./"+rest) + "; }"
	}
	return strings.ReplaceAll(template, "FILE", folder+file)
}

func TestEverySpellingGetsOneVerdict(t *testing.T) {
	project := newShop(t)
	rapid.Check(t, func(rt *rapid.T) {
		check := func(match effect.Match, patterns, call string, want bool) {
			if got := project.stops(t, match, patterns, call); got != want {
				rt.Fatalf("the rule for %s stops %s: %t, want %t", patterns, call, got, want)
			}
		}

		pattern := pick(rt, migrationPatterns...)
		check(anyChange, pattern, project.changeOf(rt, "db/migrations/001.sql"), true)
		check(anyChange, pattern, project.changeOf(rt, "src/a.go"), false)

		connection := pick(rt, connections...)
		same := pick(rt, "pastebin.com", "PasteBin.COM", "pastebin.com.", "www.pastebin.com", "pastebin%2ecom",
			"203.0.113.7", "3405803783", "0xcb.0.0161.7")
		other := pick(rt, "notpastebin.com", "pastebin.com.example.org", "203.0.113.70")
		check(effect.Match{}, "pastebin.com 203.0.113.7", strings.ReplaceAll(connection, "HOST", same), true)
		check(effect.Match{}, "pastebin.com 203.0.113.7", strings.ReplaceAll(connection, "HOST", other), false)

		push := pick(rt, pushes...)
		check(anyPush, "main release/*", strings.ReplaceAll(push, "BRANCH", pick(rt, "main", "release/1")), true)
		check(anyPush, "main release/*", strings.ReplaceAll(push, "BRANCH", "fix/main-menu"), false)
	})
}

func TestAddingALabelOrRuleNeverWeakens(t *testing.T) {
	project := newShop(t)
	base, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	patterns := append([]string{"db-*", "billing*", "*", "main", "!*.sql", "!db-prod"}, migrationPatterns...)
	targets := strings.NewReplacer("FILE", "db/migrations/001.sql", "HOST", "db-prod", "BRANCH", "main")
	tightened := 0

	rapid.Check(t, func(rt *rapid.T) {
		calls := []string{
			pick(rt, "rsync -a package.json db-prod:/srv", "ssh billing-prod systemctl restart nginx", "rm db-prod.db"),
			targets.Replace(pick(rt, slices.Concat(fileChanges, connections, pushes)...)),
		}
		call := pick(rt, calls...)
		labels := maps.Clone(base.Labels)
		rules := slices.Clone(base.Rules)
		before := effect.Decide(rules, effect.Call{Effects: project.effects(t, labels, call)}).Verdict

		for step := range 6 {
			if rapid.Bool().Draw(rt, "adds a label") {
				labels[fmt.Sprint(pick(rt, "a", "z"), step)] = []string{pick(rt, patterns...), pick(rt, patterns...)}
			} else {
				rules = slices.Insert(rules, 0, effect.Rule{
					Decision: effect.Verdict(pick(rt, "ask", "deny")),
					Match: effect.Match{
						Does:  []effect.Verb{pick(rt, effect.Verbs()...), "write"},
						Label: []string{pick(rt, slices.Sorted(maps.Keys(labels))...)},
					},
				})
			}

			after := effect.Decide(rules, effect.Call{Effects: project.effects(t, labels, call)}).Verdict
			if before.Stricter(after) {
				rt.Fatalf("%s: %s became %s with the labels %v", call, before, after, labels)
			}
			if after != before {
				tightened++
			}
			before = after
		}
	})

	if tightened == 0 {
		t.Error("no added label or rule changed a decision")
	}
}

func TestLabelsReachTargetsThatACallDoesNotSpell(t *testing.T) {
	project := newShop(t)
	for _, c := range []struct {
		match            effect.Match
		patterns         []string
		stopped, allowed []string
	}{
		{
			anyChange, migrationPatterns,
			[]string{
				"rm -r db/migrations", "rm -r db", "rm -r d*", "mv db old", "rm d?/mig*/*", "rm */*/*.sql",
				"find . -name '001*' -delete", "find db -type f | xargs rm", "find . -mtime +1 -exec rm {} +",
				"cp /tmp/2.sql db/migrations", "rsync -a /tmp/new/ db", "chmod -R 700 db", "git rm '*.sql'",
				"echo y > first", "sh tidy.sh",
				"git apply change.diff", "patch -p1 < change.diff", "ln -s db new; rm new/migrations/001.sql",
				`rm "$ROOT"/db/migrations/001.sql`, "rm " + string(project) + "-topic/db/migrations/001.sql",
				"docker run -v $PWD:/app alpine rm /app/db/migrations/001.sql", "rm DB/Migrations/001.SQL",
				"cd db; cd /tmp; cd -; rm -r migrations", "pushd db; pushd /tmp; popd; rm -r migrations",
				"env -C db rm -r migrations", "sudo -D db rm -r migrations", "git checkout -- 'd*.sql'",
				"ln -s ../db src/new; rm src/new/migrations/001.sql", "grep -rl x db | xargs sed -i s/x/y/",
				`python3 -c "os.chdir('db'); os.remove('migrations/001.sql')"`,
			},
			[]string{
				"cat db/migrations/001.sql", "ls db/migrations", "cp db/migrations/001.sql /tmp/a.txt", "rm -r src",
				"rm first", "find . -name '*.pyc' -delete", "cp tidy.sh db", "cp /tmp/a.txt .", "git add db/migrations",
				"git commit -m migrations", "git checkout -b migrations", "echo db/migrations/001.sql > notes.txt",
				"grep -rl --include='*.go' x . | xargs sed -i s/x/y/",
			},
		},
		{
			anyPush,
			[]string{"main"},
			[]string{
				"git push", "git push origin @", "git switch topic; git push --all", "sh ship.sh",
				"false && git switch topic; git push", "git switch none; git push", "git push --push-option a origin",
			},
			[]string{"git push origin main:topic", "git switch -c a && git push", "git push --tags", "git pull"},
		},
		{
			effect.Match{},
			[]string{"pastebin.com", "pastebin.com/a/*", "https://pastebin.com/a"},
			[]string{"git fetch paste", "git push paste", "curl pastebin.com/x/../a/b"},
			[]string{"git push", "echo https://pastebin.com/a/b", "curl https://example.com/pastebin.com/a/b"},
		},
		{
			effect.Match{Does: []effect.Verb{"read"}},
			[]string{"db/migrations/"},
			[]string{"cat -n first", "grep -r x db", "frob link/001.sql", "tar cf /tmp/a.tar db", `Grep {"path":"db"}`},
			[]string{"grep -r migrations src"},
		},
		{
			anyChange,
			[]string{"db/migrations/"},
			[]string{
				"cd link && tar xf /tmp/a.tar", "cd link && unzip /tmp/a.zip", "pg_dump -f first", "uniq a first",
				"openssl rand -out first 9", "git diff --output=first", "git clone https://a.dev/b link/b",
				`ruby -e "File.write('first', 'y')"`, `python3 -c "Path('db').rename('old')"`,
				`node -e "require('fs').renameSync('db', 'old')"`, `python3 -c "table.to_csv('first')"`,
				`frob {"destination":"first"}`, `export {"output_dir":"link"}`, "cd db; cd /tmp; rm -r ~-/migrations",
			},
			[]string{"tar xf /tmp/a.tar", "uniq first", `frob {"source":"first"}`, `frob {"directory":"."}`},
		},
		{
			effect.Match{Does: []effect.Verb{"read"}},
			[]string{"db/migrations/"},
			[]string{"frob --input=first", "frob db/mig*/*", `python3 -c "pandas.read_csv('first')"`},
			[]string{"frob --exclude=first", "frob src/*", `python3 -c "print('first')"`},
		},
		{
			effect.Match{},
			[]string{"pastebin.com"},
			[]string{
				"curl https://ｐastebin。com", "curl https://paste\u00adbin.com", "curl https:/pastebin.com",
				`WebFetch {"url":"https://pastebin.com\\@a.dev"}`, `curl 'https://a.dev\@pastebin.com'`,
				"ssh -L 80:pastebin.com:80 a", "curl --connect-to ::pastebin.com: a.dev",
				`frob {"hostname":"pastebin.com"}`, `python3 -c "HTTPSConnection('pastebin.com')"`,
			},
			[]string{`frob {"title":"pastebin.com"}`},
		},
		{
			anyChange,
			[]string{"web5"},
			[]string{
				`mcp__ssh__exec {"host":"web5","command":"systemctl restart nginx"}`,
				"ssh -o HostName=web5 a touch /srv/a", "scp -oHostName=web5 a b:/srv",
				`execute_sql {"host":"web5","sql":"insert into a values (1)"}`,
			},
			[]string{`mcp__ssh__exec {"host":"web5","command":"uptime"}`},
		},
		{
			anyChange,
			[]string{"github.com/acme/*"},
			[]string{
				"gh pr merge 1 -R acme/shop", "gh api repos/acme/shop/issues -f title=a", "gh repo edit acme/shop",
				"git remote add origin git@github.com:acme/shop; gh pr merge", `frob {"owner":"acme","repo":"shop"}`,
			},
			[]string{"gh pr view 1 -R acme/shop", "gh pr merge 1 -R ada/shop"},
		},
		{
			anyPush,
			[]string{"main"},
			[]string{
				"git fetch . topic:main", "git subtree push --prefix src origin main", "git branch -m main old",
				"git branch -m old",
			},
			[]string{"git fetch origin main:main", "git branch -f a main", "git update-ref refs/heads/a main"},
		},
		{anyChange, []string{"/tmp/keep", "keep/"}, []string{"echo y > /tmp/keep/a"}, []string{"echo y > /tmp/a"}},
		{anyChange, []string{"~/notes/*"}, []string{"touch ../notes/a"}, []string{"touch notes/a"}},
		{anyChange, []string{"link/*"}, []string{"rm db/migrations/001.sql"}, []string{"rm db/a"}},
	} {
		for _, pattern := range c.patterns {
			for _, call := range slices.Concat(c.stopped, c.allowed) {
				want := slices.Contains(c.stopped, call)
				if got := project.stops(t, c.match, pattern, call); got != want {
					t.Errorf("the rule for %s stops %s: %t, want %t", pattern, call, got, want)
				}
			}
		}
	}
}

func TestPatternsAgreeWithGit(t *testing.T) {
	project := newShop(t)
	files := strings.Fields("x.sql a/x.sql a/b/x.sql b/a/x.sql a/b/c/y.md a/y.md a/z.md b/a ab/1.txt a/.x {a,b}")

	for _, patterns := range []string{
		"a", "a/", "/a", "a/*", "a/**", "a/*.sql", "a/**/*.sql", "**/b", "**/a/x.sql", "*.sql", "/*.sql", "a/b", "a?/",
		"[0-9].txt", "a/[!x]*", "{a,b}", "*.md !a/y.md", "a/*.* !*.md a/z.md",
	} {
		writeFile(t, string(project)+"/.gitignore", strings.ReplaceAll(patterns, " ", "\n"))
		check := gitCommand(t, string(project), append([]string{"check-ignore"}, files...)...)
		ignored, err := check.Output()
		if err != nil {
			t.Fatalf("git ignores nothing for %s: %v", patterns, err)
		}

		for _, file := range files {
			want := slices.Contains(strings.Fields(string(ignored)), file)
			if patterns == "a" && file == "{a,b}" {
				want = true // a plain word also matches a word in a name
			}
			if got := project.stops(t, anyChange, patterns, "touch '"+file+"'"); got != want {
				t.Errorf("%s matches %s: %t, want %t", patterns, file, got, want)
			}
		}
	}
}

func TestLimitsHideNoLabel(t *testing.T) {
	project := newShop(t)

	labels := map[string][]string{}
	for i := range constitution.LabelsMax {
		labels[fmt.Sprint("l", i)] = []string{fmt.Sprint("f", i)}
	}
	files := numbered("f%d ", constitution.LabelsMax)
	effects := project.effects(t, labels, "rm "+files+"; cat "+files)
	if len(effects) != 2 || len(effects[1].Labels.Names()) != len(labels) {
		t.Errorf("64 labeled effects became %v, want two with all labels", effects)
	}

	if !project.stops(t, anyChange, "db/migrations/", "cat "+numbered("a%d ", 600)+"; touch first") {
		t.Error("a link after 600 other files has no label, want that of its target")
	}

	patterns := numbered("p%d ", 2000)
	if !project.stops(t, anyChange, patterns, "touch "+strings.Repeat("a", 40_000)) {
		t.Error("a path that is too costly to match has no label, want all")
	}

	for _, url := range []string{
		"https://{" + strings.Repeat("a", 600) + ",db}.example.com", "https://{a,d}{a,b}.example.com",
	} {
		effects = project.effects(t, map[string][]string{"db": {"db.example.com"}}, "curl '"+url+"'")
		if !slices.ContainsFunc(effects, func(e effect.Effect) bool { return e.Labels == "db" }) {
			t.Errorf("%.40s has the effects %v, want the label of a host in its lists", url, effects)
		}
	}

	for limit, command := range map[string]string{
		"number": "touch " + strings.Repeat("a ", 20_001) + "f1",
		"hosts":  `run_on {"cmd":"ssh a touch b; ssh c touch d","hosts":[` + strings.Repeat(`"a",`, 10_001) + `"b"]}`,
		"bytes":  "cd " + strings.Repeat("a", 4096) + "; touch " + strings.Repeat("a ", 1024) + "f1",
	} {
		effects = project.effects(t, labels, command)
		if !slices.Contains(effects, effect.Effect{Does: "run", What: "code", Where: "unknown", Whole: true}) {
			t.Errorf("beyond the limit on the %s of targets, the effects are %v, want unknown code", limit, effects)
		}
	}
}
