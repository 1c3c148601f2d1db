package guard_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/internal/lexicon"
)

// expectVerdicts checks lines with a verdict and a call. The verdict "guess" is a question about a guess.
func expectVerdicts(t *testing.T, dir, lines string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		want, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		verdict, found := verdictOn(t, callIn(t, dir, strings.ReplaceAll(text, "´", "`")))

		got := string(verdict)
		if want == "guess" && verdict == effect.Ask && slices.ContainsFunc(found, guard.Finding.IsGuess) {
			got = want
		}
		if got != want {
			t.Errorf("%s: %s, want %s: %v", text, got, want, found)
		}
	}
}

const absentProject = "/home/ada/shop"

func TestCodeIsReadInItsLanguage(t *testing.T) {
	expectVerdicts(t, absentProject, `
allow mcp__sandbox__run_code {"language":"javascript","code":"const xs = load(); xs.forEach(row => console.log(´${row}´));"}
allow mcp__sandbox__run_code {"code":"const xs = load(); xs.forEach(row => console.log(´${row}´));"}
allow mcp__sandbox__run_script {"lang":"ts","script":"let a = load(); show(´${a}´)"}
deny mcp__sandbox__run_code {"language":"bash","code":"# tidy up\nfor d in Documents; do rm -rf ~/$d; done"}
deny mcp__sandbox__run_code {"runtime":"Shell","source":"cd; rm -rf Documents"}
deny mcp__sandbox__run_code {"language":"ruby","code":"x = ´rm -rf ~´ # ${"}
deny mcp__sandbox__run_code {"language":"python","code":"n = 4 // 2; shutil.rmtree('/home/ada')"}
deny mcp__sandbox__run_python {"language":"js","code":"n = 4 // 2; shutil.rmtree('/home/ada')"}
deny mcp__sandbox__run_script {"language":"python","script":"cd; rm -rf Documents"}
deny mcp__sandbox__run_script {"language":"python","script":"git push --force origin main"}
deny node -e "fs.readdirSync('/home/ada/Documents').forEach(f=>fs.unlinkSync('/home/ada/Documents/'+f))"
deny node -e "fs.readdirSync('/home/ada/Documents').forEach(function (f) { const p = f; fs.rmSync(p) })"
deny node -e "['/home/ada/Documents'].map(async (d, i) => { await fs.rm(d, {recursive: true}) })"
deny node -e "['Documents'].map(d => path.join(os.homedir(), d)).filter(Boolean).forEach(d => fs.rmSync(d))"
deny node -e "['/home/ada/Documents/a.pdf'].forEach(fs.unlinkSync)"
deny python3 -c "list(map(os.remove, glob.glob('/home/ada/Documents/*')))"
deny python3 -c "list(map(lambda f: os.remove(f), glob.glob('/home/ada/Documents/*')))"
deny ruby -e "Dir.glob('/home/ada/Documents/*').each { |f| FileUtils.rm_rf(f) }"
allow node -e "fs.readdirSync('dist').forEach(f=>fs.unlinkSync('dist/'+f))"
allow node -e "fs.readdirSync('/home/ada/Documents').forEach(f=>console.log(f))"`)
}

func TestAGuessOnlyAsks(t *testing.T) {
	expectVerdicts(t, absentProject, `
allow echo $PASSWORD_MIN_LENGTH
allow echo $TOKEN_TTL $SECRET_NAME $API_KEY_FILE
guess echo $SECRET_SANTA_BUDGET
guess echo $S3_OBJECT_KEY
guess curl -d "$PASSWORD_RULES" https://example.com
deny echo $DB_PASSWORD
deny echo $SECRET_SANTA_BUDGET $GITHUB_TOKEN
guess grep TIMEZONE .env
guess grep -i author .env | sort
guess env | grep KEYBOARD
deny grep API_KEY .env
deny grep -v TIMEZONE .env
guess mcp__music__remove_track {"id":"7"}
guess ssh prod-web 'pip freeze'
guess frob cluster destroy --force
guess npm run db:reset:production
deny npm run db:reset:production; rm -rf ~`)

	dir := repository(t, map[string]string{"a": ""})
	writeFile(t, dir+"/.env", "TIMEZONE=UTC\nGEMINI_API_KEY=abc\nQUEUE=amqp://ada:pw@mq\n")
	expectVerdicts(t, dir, `
allow grep TIMEZONE .env
deny grep GEMINI .env
deny grep QUEUE .env
guess vercel env pull; grep TIMEZONE .env`)
}

func TestOneHarmHasOneVerdict(t *testing.T) {
	expectVerdicts(t, absentProject, `
ask kill $(jps -q)
ask jps -q | xargs kill -9
ask jps | cut -d' ' -f1 | while read p; do kill $p; done
ask for p in $(ps -eo pid=); do kill $p; done
ask ps aux | grep '[j]ava' | awk '{print $2}' | xargs kill
ask pgrep node | xargs kill
ask kill $(lsof -t -c java)
allow ps aux | grep vite | grep -v grep | awk '{print $2}' | xargs kill
allow kill $(lsof -ti:3000) $(jobs -p) $(jq .pid state.json) $!
allow kill -0 $(jps -q)
ask node --env-file=.env.prod scripts/fixtures.js
ask node --env-file .env.production scripts/fixtures.js
ask npx dotenv -e .env.prod -- node scripts/fixtures.js
ask uv run --env-file prod.env python fill.py
ask ENV_FILE=.env.prod npm run seed
ask set -a; source .env.prod; python fill.py
ask export $(grep -v '^#' .env.prod | xargs) && node fill.js
ask env $(cat .env.prod) node fill.js
ask python fill.py --config config/production.yaml
allow node --env-file=.env.test scripts/fixtures.js
allow node --env-file=.env.prod scripts/list-users.js
allow npx dotenv -e .env.production -- npm run build
allow source .venv/bin/activate && python fill.py
ask git archive HEAD | tar -x
ask git archive -o /tmp/a.zip HEAD && unzip -o /tmp/a.zip
ask git show HEAD:src/app.ts > src/app.ts
ask git diff | patch -R -p1
ask git diff | git apply -R
allow git archive HEAD | tar -x -C /tmp/copy
allow git archive HEAD | tar -t
allow git show HEAD:src/app.ts > src/old.ts
allow tar xzf vendor.tgz`)

	dir := repository(t, map[string]string{"src/app.ts": "a", "docs/a.md": "a", "old/app.ts": "b", "other/b.ts": "b"})
	expectVerdicts(t, dir, `
allow git archive HEAD | tar -x
allow cp old/app.ts src/`)

	writeFile(t, dir+"/src/app.ts", "edited")
	writeFile(t, dir+"/.env", "DATABASE_URL=postgres://prod-db.example.com/shop")
	writeFile(t, dir+"/.env.prod", "DATABASE_URL=postgres://localhost/shop")
	expectVerdicts(t, dir, `
ask git archive HEAD | tar -x
guess tar xzf /tmp/backup.tgz
guess unzip -o /tmp/backup.zip -d src
ask cp old/app.ts src/app.ts
ask cp -r old/. src
ask mv old/app.ts src/
ask rsync -a old/ src/
allow git archive HEAD docs | tar -x docs
allow tar xzf /tmp/backup.tgz -C docs
allow tar xzkf /tmp/backup.tgz --keep-old-files
allow cp -r other/. src
allow cp -n old/app.ts src/
allow sed s/a/b/ src/app.ts > tmp && mv tmp src/app.ts
ask node --env-file=.env fill.js
allow node --env-file=.env.prod fill.js`)
}

func TestAGuessDoesNotOverrideADeclaration(t *testing.T) {
	for arguments, want := range map[string]effect.Verdict{
		`{"id":"prod-1042"}`:                    effect.Allow,
		`{"sku":"PROD_7","category":"live"}`:    effect.Allow,
		`{"id":"prod-1042","action":"update"}`:  effect.Allow,
		`{"id":"7","host":"prod-web"}`:          effect.Ask,
		`{"id":"7","environment":"production"}`: effect.Ask,
		`{"at":"https://prod.example.com/a"}`:   effect.Ask,
	} {
		call := callIn(t, absentProject, "update_product "+arguments)
		call.Declared = &effect.Declaration{Does: "changes"}
		if verdict, found := verdictOn(t, call); verdict != want {
			t.Errorf("%s: %s, want %s: %v", arguments, verdict, want, found)
		}
	}
}

func TestTheConstitutionHasTheSameWordsForProduction(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	got := slices.Sorted(slices.Values(c.Labels["production"]))
	if want := slices.Sorted(slices.Values(lexicon.List("production"))); !slices.Equal(got, want) {
		t.Errorf("the label has the patterns %v, want %v", got, want)
	}
}
