import{Z as d}from"/ui/assets/chunk-HRV23QIS.js";function i({title:t,value:n,warn:a}){return d("div",{children:[d("dt",{children:t}),d("dd",{class:a?"warn":"",children:n})]})}export{i as a};
