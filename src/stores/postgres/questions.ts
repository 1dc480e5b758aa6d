import { StoreError } from '../../errors.js'
import type { Questions } from '../sql-session/backend.js'
import { Batches } from '../sql-session/batches.js'
import type { Session } from '../sql-session/session.js'
import type { Step, StepName } from './steps.js'

/** Several questions are one statement, which has an array for each column of their values, and one line in its answer for each. */
export const questionsOf = (session: Session, steps: Readonly<Record<StepName, Step>>): Questions =>
  new Batches<StepName>(async (kind, asked) => {
    const { name, text, columns, undo } = steps[kind]
    const values = columns.map((_, column) => `{${asked.map((each) => each[column]).join(',')}}`)
    try {
      const answers = (await session.run({ name: `holdfast ${name}`, text, values })).split('\n')
      if (answers.length !== asked.length) throw nonsense(session, answers.join('\n'))
      return answers
    } catch (error) {
      // An error after a lock was taken leaves it taken.
      if (undo && !session.hasEnded)
        await session.run({ text: undo, values: values.slice(0, 1) }).catch((cause) => session.end(cause))
      throw error
    }
  })

const nonsense = ({ place }: Session, answer: string): StoreError =>
  new StoreError(`${place} answered nonsense (${JSON.stringify(answer.slice(0, 60))}): is it PostgreSQL?`, 'unknown')
