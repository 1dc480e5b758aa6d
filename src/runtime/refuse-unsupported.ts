/** The build makes each entry point of the library load this first, so that an old runtime fails before any lease. */
import { runtimeProblem } from './supported.js'

const problem = runtimeProblem()
if (problem) throw new Error(problem)
