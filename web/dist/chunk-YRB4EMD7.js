import{Z as d}from"/ui/assets/chunk-DHR4S5B3.js";function i({title:t,value:n,warn:a}){return d("div",{children:[d("dt",{children:t}),d("dd",{class:a?"warn":"",children:n})]})}export{i as a};
