package ticketing

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"log/slog"
	"reflect"
	"strings"
	"testing"
)

func TestJSONHasKindsAndTokensAsStrings(t *testing.T) {
	const token = `"Token":"1800000000000000001"`
	keys := []string{"k", "\xff"}
	for _, c := range []struct {
		value any
		want  string
	}{
		{Granted{keys, firstFakeToken, 5}, `{"Keys":["k","ff"],"Kind":"granted",` + token + `,"Waited":5}`},
		{TimedOut{keys, 5}, `{"Keys":["k","ff"],"Kind":"timed_out","Waited":5}`},
		{Released{keys, firstFakeToken, 5}, `{"Held":5,"Keys":["k","ff"],"Kind":"released",` + token + `}`},
		{Extended{keys, firstFakeToken, 5}, `{"Keys":["k","ff"],"Kind":"extended","Remaining":5,` + token + `}`},
		{Lost{keys, firstFakeToken, LostClosed}, `{"Keys":["k","ff"],"Kind":"lost","Reason":"closed",` + token + `}`},
		{Connected{"a:1"}, `{"Address":"a:1","Kind":"connected"}`},
		{Disconnected{"a:1", "cut"}, `{"Address":"a:1","Kind":"disconnected","Reason":"cut"}`},
		{Holder{Token: firstFakeToken}, `{"Label":"","Limit":0,"Name":"","Remaining":0,"Shared":false,` + token + `}`},
		{Inspection{PausedFor: 5}, `{"HolderCount":0,"Holders":null,"PausedFor":5,"WaiterCount":0}`},
	} {
		v1, _ := json.Marshal(c.value)
		v2, _ := jsonv2.Marshal(c.value)
		var line strings.Builder
		slog.New(slog.NewJSONHandler(&line, nil)).Info("", "value", c.value)
		_, logged, _ := strings.Cut(strings.TrimSuffix(line.String(), "}\n"), `"value":`)
		for name, text := range map[string]string{"json": string(v1), "json/v2": string(v2), "slog": logged} {
			var got, want any
			must(t, json.Unmarshal([]byte(c.want), &want))
			if err := json.Unmarshal([]byte(text), &got); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s of %T: got %s, want %s", name, c.value, text, c.want)
			}
		}
	}
}

func TestEventsAndInspectionsCanBeReadBackFromJSON(t *testing.T) {
	type all struct {
		Granted    Granted
		Released   Released
		Extended   Extended
		Lost       Lost
		Inspection Inspection
	}
	keys := []string{"k"}
	want := all{Granted{keys, 1, 5}, Released{keys, 2, 5}, Extended{keys, 3, 5}, Lost{keys, 4, LostClosed},
		Inspection{Holders: []Holder{{Token: 5}}}}
	text, err := json.Marshal(want)
	must(t, err)
	var got all
	must(t, json.Unmarshal(text, &got))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v from %s", got, text)
	}
}

func TestATextLogHasKindsAndTokens(t *testing.T) {
	var line strings.Builder
	slog.New(slog.NewTextHandler(&line, nil)).Info("", "e", Granted{[]string{"k"}, 7, 5})
	const want = "e.Kind=granted e.Keys=[k] e.Token=7 e.Waited=5ns\n"
	if !strings.HasSuffix(line.String(), want) {
		t.Errorf("got %q, want it to end in %q", line.String(), want)
	}
}

func TestAStructThatEmbedsATicketOrAnInspectionKeepsItsOwnFields(t *testing.T) {
	type status struct {
		Key string
		Inspection
	}
	type row struct {
		Key string
		Holder
	}
	type job struct {
		Key string
		*Ticket
	}
	for _, value := range []any{status{Key: "k"}, row{Key: "k"}, job{Key: "k"}} {
		if text, err := json.Marshal(value); !strings.Contains(string(text), `"Key":"k"`) {
			t.Errorf("%T: got %s, %v", value, text, err)
		}
	}
}
