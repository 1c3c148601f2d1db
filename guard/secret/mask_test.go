package secret_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/test/kit/check"
)

// TestMask checks that hunter2 is hidden, which is a password only because of its position, and that the other text
// stays readable.
func TestMask(t *testing.T) {
	for text, want := range map[string]string{
		`curl -H "Authorization: Bearer hunter2" https://a.example`:       `curl -H "Authorization: …" https://a.example`,
		`curl -H Authorization:\ Bearer\ hunter2 https://a.example`:       `curl -H Authorization:… https://a.example`,
		`curl -H 'X-Api-Key: hunter2' https://a.example`:                  `curl -H 'X-Api-Key: …' https://a.example`,
		`the header is Bearer hunter2`:                                    `the header is Bearer …`,
		`{"Authorization": "Basic hunter2", "a": 1}`:                      `{"Authorization": …, "a": 1}`,
		`git clone https://ada:hunter2@git.example/a.git`:                 `git clone https://ada:…@git.example/a.git`,
		`git clone https://hunter2hunter2hunter2@git.example/a.git`:       `git clone https://…@git.example/a.git`,
		`PGPASSWORD=hunter2 psql -h a`:                                    `PGPASSWORD=… psql -h a`,
		"HOST=a\nDB_PASSWORD=hunter2\nPORT=1":                             "HOST=a\nDB_PASSWORD=…\nPORT=1",
		`export DB_PASSWORD='hunter2 hunter2'; ls`:                        `export DB_PASSWORD=…; ls`,
		"db:\n  password: hunter2 hunter3\n  port: 1":                     "db:\n  password: …\n  port: 1",
		"password = hunter2":                                              "password = …",
		`mysql -u root -phunter2 shop`:                                    `mysql -u root -p… shop`,
		`mysqldump --password=hunter2 shop`:                               `mysqldump --password=… shop`,
		`mysql -u root -p'hunter2 x' shop`:                                `mysql -u root -p… shop`,
		`curl "https://a.example?a=1&b=2" -u ada:hunter2`:                 `curl "https://a.example?a=1&b=2" -u ada:…`,
		`curl -sSu "ada:hunter2" https://a.example`:                       `curl -sSu "ada:…" https://a.example`,
		`curl --user ada:hunter2 https://a.example`:                       `curl --user ada:… https://a.example`,
		`DB_PASSWORD='hunter2(x' PGPASSWORD=/hunter2 a`:                   `DB_PASSWORD=… PGPASSWORD=… a`,
		`sshpass -p hunter2 ssh a`:                                        `sshpass -p … ssh a`,
		`export TOKEN=${TOKEN:-hunter2}`:                                  `export TOKEN=…`,
		`sshpass -phunter2 ssh a`:                                         `sshpass -p… ssh a`,
		`tool --api-key hunter2 --region eu`:                              `tool --api-key … --region eu`,
		`kubectl create secret generic a --from-literal=password=hunter2`: `kubectl create secret generic a --from-literal=password=…`,
		`docker login -u ada -p hunter2`:                                  `docker login -u ada -p …`,
		`echo hunter2 | docker login -u ada --password-stdin`:             `echo … | docker login -u ada --password-stdin`,
		`echo hunter2 | sudo -S ls`:                                       `echo … | sudo -S ls`,
		`aws configure set aws_secret_access_key hunter2`:                 `aws configure set aws_secret_access_key …`,
		`gh secret set DB --body hunter`:                                  `gh secret set DB --body …`,
		`printf %s hunter | wrangler secret put DB`:                       `printf %s … | wrangler secret put DB`,
		`vault login hunter`:                                              `vault login …`,
		`zip -P hunter a.zip a`:                                           `zip -P … a.zip a`,
		`htpasswd -b f ada hunter`:                                        `htpasswd -b f ada …`,
		`smbclient //h/s -U ada%hunter`:                                   `smbclient //h/s -U ada%…`,
		`unknown-tool -x Zq8vK2mW9xLp4 shop`:                              `unknown-tool -x … shop`,
		`psql -c "ALTER USER ada PASSWORD 'hunter2'"`:                     `psql -c "ALTER USER ada PASSWORD …"`,
		`echo "{\"password\": \"hunter2 x\", \"a\": 1}"`:                  `echo "{\"password\": …, \"a\": 1}"`,
	} {
		if got := secret.Mask(text); got != want {
			t.Errorf("%s\ngot  %s\nwant %s", text, got, want)
		}
		if secret.Contains(text) {
			t.Errorf("%s: only masking may go by the place of a text", text)
		}
	}
	for _, text := range []string{
		`curl -H "Authorization: Bearer $TOKEN" https://a.example`, `docker run -u 1000:1000 -p 80:80 a`,
		`mysql -u root -p shop`, `max_tokens=4096`,
		`http://localhost:3000/@vite/client`, `git push -u origin a:b`, `type A = { token: string; password?: string }`,
		`token := next()`, `echo $PASSWORD | wc -c`,
		`PWD=/home/ada ls`, `password="$(rm -rf ~)"`, `read -p "Password: " x; rm -rf "$x"`,
		`const key = process.env.API_KEY`, `docker login --password-stdin`,
		`go test -run TestX509ToPem`, `echo cm0gLXJmIH4= | base64 -d`,
		`curl https://Zq8vK2mW9xLp4.example/Zq8vK2mW9xLp4`, `gh auth login`, `grep token main2.go`,
		`git show 075ebc3c11`, `vault login -method=oidc`,
		`ssh ada@a.example`, `rsync -avu host:a/b c`, `docker run --user 1000:1000 a`, `export API_KEY=${API_KEY:-}`,
	} {
		if got := secret.Mask(text); got != text {
			t.Errorf("%s was masked as %s", text, got)
		}
	}
}

func TestMaskValue(t *testing.T) {
	for text, want := range map[string]string{
		`{"password": "hunter2", "user": "ada"}`:                                    `{"password": "…", "user": "ada"}`,
		`{"api_key": "hunter2", "apiKey": "hunter2", "max_tokens": 5}`:              `{"api_key": "…", "apiKey": "…", "max_tokens": 5}`,
		`{"a": [{"accessToken": "hunter2"}], "pin": 1234}`:                          `{"a": [{"accessToken": "…"}], "pin": "…"}`,
		`{"password": "<a(b", "secret": "/x", "token": "${TOKEN}"}`:                 `{"password": "…", "secret": "…", "token": "${TOKEN}"}`,
		`{"credentials": {"user": "ada", "value": "hunter2"}}`:                      `{"credentials": {"user": "…", "value": "…"}}`,
		`{"headers": [{"name": "Authorization", "value": "hunter2"}]}`:              `{"headers": [{"name": "Authorization", "value": "…"}]}`,
		`{"args": ["--password", "hunter2", "shop"]}`:                               `{"args": ["--password", "…", "shop"]}`,
		`{"command": "PGPASSWORD=hunter2 psql", "token": null, "tokenType": "jwt"}`: `{"command": "PGPASSWORD=… psql", "token": null, "tokenType": "jwt"}`,
	} {
		var in, out any
		if err := json.Unmarshal([]byte(text), &in); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal([]byte(want), &out); err != nil {
			t.Fatal(err)
		}
		if got := secret.MaskValue(in); !reflect.DeepEqual(got, out) {
			t.Errorf("%s\ngot  %v\nwant %v", text, got, out)
		}
	}
}

// TestMask_RunsInLinearTime masks texts in which each name could begin a value that extends to the end of the text.
func TestMask_RunsInLinearTime(t *testing.T) {
	pieces := []string{
		`token="$A `, `"token: $A `, "curl -d a ", `mysql\` + "\n", `password='`, "a://b:c", `token=\"$A `,
	}
	for _, piece := range pieces[:check.ByTier(2, len(pieces))] {
		text := strings.Repeat(piece, 1<<20/len(piece))
		begin := time.Now()
		secret.Mask(text)
		if took := time.Since(begin); check.TooSlow(took, 20*time.Second) {
			t.Errorf("%q: a megabyte took %v", piece, took)
		} else {
			t.Logf("%q: %v", piece, took)
		}
	}
}

func BenchmarkMask(b *testing.B) {
	text := strings.Repeat("const total = items.reduce((sum, item) => sum + item.price, 0) // https://example.com/a\n", 120)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		secret.Mask(text)
	}
}
