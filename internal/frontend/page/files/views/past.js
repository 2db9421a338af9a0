// The past states of a VM or a volume: its restore points and its snapshots.

import { clone, removeMachineSnapshot, rollBackMachine, rollBackVolume, setHistory } from '../actions/history.js';
import { removeVolume } from '../actions/volumes.js';
import { query } from '../api.js';
import { h } from '../dom.js';
import { badge, button, card, panel, rowButton } from '../parts.js';
import { mayChange } from '../rights.js';
import { table } from '../table.js';
import { moment, retentionText } from '../text.js';
import { timeline } from './timeline.js';

export const historyOf = (get, { name, of }) => get('history' + query({ name, of }));

// past takes a subject as in actions/history.js, and its snapshots: {name, created_at, incomplete}.
export function past(get, subject, snapshots) {
  const [history, may, isVM] = [historyOf(get, subject), mayChange(subject.name), subject.of === 'vm'];
  const rollBack = isVM ? rollBackMachine : rollBackVolume;
  const forPoint = ({ name, at }) => may && [
    button('Clone this moment', () => clone(subject, { name, label: `the state of ${moment(at)}` })),
    button('Roll back to this moment', () => rollBack(subject, { name, label: `the state of ${moment(at)}` })),
  ];
  const forSnapshot = ({ name }) => {
    const state = { name, label: `the snapshot ${name}` };
    return may && [
      rowButton('Clone', state.label, () => clone(subject, state)), rowButton('Roll back', `to ${state.label}`, () => rollBack(subject, state)),
      rowButton('Remove', state.label, () => (isVM ? removeMachineSnapshot(subject, state) : removeVolume(`${subject.name}@${name}`))),
    ];
  };
  return [
    panel('Can I go back?', may && history && button('Retention', () => setHistory(subject, history.policy)), !history ? h('p.muted', 'The restore points are not known yet.') : [
      h('div', history.warnings?.map((w) => h('div.alert.warn', h('p', w)))),
      history.points.length ? timeline(`${subject.of} ${subject.name}`, history.points, forPoint) : h('p', 'There are no restore points.'),
      h('p.remark', history.policy ? `Retention: ${retentionText(history.policy)}.` : 'No retention is set, so new writes are not recorded. With one, you can return to almost any recent moment.'),
    ]),
    snapshots.length > 0 && card('Snapshots', table('snapshot', snapshots.toSorted((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at)), [
      { title: 'Name', value: (s) => s.name, show: (s) => [s.name, ' ', s.incomplete && badge({ level: 'bad', text: 'incomplete' })] },
      { title: 'Taken', wide: true, value: (s) => s.created_at && moment(s.created_at) },
    ], { actions: forSnapshot })),
  ];
}
