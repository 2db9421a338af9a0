package peers

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"scstore"
)

func TestSites_WhatACallMayBe(t *testing.T) {
	for _, text := range []string{"", "{", `{"method":"rm -rf"}`, `{"method":"move"}{}`, strings.Repeat("x", MaxForwardBytes+1)} {
		if _, err := parseCall([]byte(text)); err == nil {
			t.Errorf("%.20q was taken", text)
		}
	}
	if c, err := parseCall([]byte(`{"method":"move","name":"v","move":{"to":"fra/b"}}`)); err != nil || c.Move.To != "fra/b" {
		t.Errorf("got %+v, %v", c, err)
	}
}

func TestSites_AnAnswerThatStopsIsIndeterminate(t *testing.T) {
	for _, text := range []string{"", `{"done_bytes":1}` + "\n", `{"volume":{"name":"v"`, "\n"} {
		if _, err := readAnswer(bytes.NewReader([]byte(text)), nil, nil); !errors.Is(err, scstore.ErrIndeterminate) {
			t.Errorf("%q: got %v", text, err)
		}
	}
	_, err := readAnswer(bytes.NewReader([]byte(`{"error":{"code":"busy","message":"later","hint":"wait"}}`)), nil, nil)
	if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrBusy) || !ok || hint.Hint != "wait" {
		t.Errorf("got %v", err)
	}
}

func FuzzParseCall(f *testing.F) {
	f.Add([]byte(`{"method":"snapshot","name":"v@s"}`))
	f.Add([]byte(`{"method":"remove","kind":"volume","name":"v","remove":{"Force":true}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := parseCall(text)
		if err == nil && c.Method != methodSnapshot && c.Method != methodRollback && c.Method != methodRemove && c.Method != methodMove && c.Method != methodInfo {
			t.Errorf("method %q", c.Method)
		}
	})
}

func FuzzReadAnswer(f *testing.F) {
	f.Add([]byte(`{"done_bytes":1,"total_bytes":2}` + "\n" + `{"volume":{"name":"v"}}` + "\n"))
	f.Add([]byte(`{"error":{"code":"busy","message":"m"}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		a, err := readAnswer(bytes.NewReader(text), func(int64, int64) {}, func(string) {})
		if err == nil && !a.last() {
			t.Error("an answer without an end")
		}
	})
}
